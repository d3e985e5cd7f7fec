# Three pods in which gauntlet starts and stops etcd. etcd is not the containers' main process, because the kubelet
# would restart it after a kill, at a time of its own choosing.
apiVersion: v1
kind: Namespace
metadata: {name: gauntlet}
---
apiVersion: v1
kind: Service
metadata: {name: etcd, namespace: gauntlet}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd, namespace: gauntlet}
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      # The pod's init process then reaps killed members.
      shareProcessNamespace: true
      containers:
        - name: etcd
          image: gauntlet-etcd:3.7.5 # Build it from the Containerfile beside this file.
          command: [sleep, infinity]
          securityContext:
            capabilities: {add: [NET_ADMIN]}
          volumeMounts:
            - {name: data, mountPath: /var/tmp/gauntlet}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
---
# The pod in which gauntlet runs, and its permission to use `kubectl exec` on the members.
apiVersion: v1
kind: ServiceAccount
metadata: {name: gauntlet, namespace: gauntlet}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: gauntlet, namespace: gauntlet}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: [etcd-0, etcd-1, etcd-2], verbs: [get]}
  - {apiGroups: [""], resources: [pods/exec], resourceNames: [etcd-0, etcd-1, etcd-2], verbs: [get, create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: gauntlet, namespace: gauntlet}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: gauntlet}
subjects:
  - {kind: ServiceAccount, name: gauntlet, namespace: gauntlet}
---
apiVersion: v1
kind: Pod
metadata: {name: gauntlet, namespace: gauntlet}
spec:
  serviceAccountName: gauntlet
  containers:
    - name: gauntlet
      image: gauntlet-etcd:3.7.5
      command: [sleep, infinity]
