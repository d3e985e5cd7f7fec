#!/usr/bin/env bash
# Two Kubernetes API servers on the cluster at $ETCD_ENDPOINTS, each with a member of its own, as kubeadm places them.
# Objects are created, changed and deleted through both; then both have to list the same.
#   apiservers.sh [SECONDS]      needs kube-apiserver, openssl and curl
set -euo pipefail
seconds=${1:-20}
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2> /dev/null || true; wait; rm -rf "$dir"' EXIT
cd "$dir"

openssl genrsa -out sa.key 2048 2> /dev/null
openssl rsa -in sa.key -pubout -out sa.pub 2> /dev/null
openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -days 2 -subj /CN=api \
  -addext subjectAltName=IP:127.0.0.1 2> /dev/null
echo 'lab,admin,1,"system:masters"' > tokens.csv

# The first member's API server, and the last one's.
members=("${ETCD_ENDPOINTS%%,*}" "${ETCD_ENDPOINTS##*,}")
port=$((20000 + RANDOM % 10000))
ask() { curl -s --cacert api.crt -H 'Authorization: Bearer lab' "$@"; }
for n in 0 1; do
  kube-apiserver --etcd-servers="${members[n]}" --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --secure-port=$((port + n)) --service-cluster-ip-range=10.0.0.0/24 --authorization-mode=AlwaysAllow \
    --token-auth-file=tokens.csv --tls-cert-file=api.crt --tls-private-key-file=api.key \
    --service-account-key-file=sa.pub --service-account-signing-key-file=sa.key \
    --service-account-issuer=https://kubernetes.default.svc --endpoint-reconciler-type=none \
    --disable-admission-plugins=ServiceAccount 2> "server$n.log" &
  servers[n]=$!
done
maps() { echo "https://127.0.0.1:$((port + $1))/api/v1/namespaces/default/configmaps"; }
for n in 0 1; do
  until [ "$(ask --max-time 5 "https://127.0.0.1:$((port + n))/readyz")" = ok ]; do
    if ! kill -0 "${servers[n]}" 2> /dev/null || [ $SECONDS -gt 180 ]; then
      echo "API server $n did not become ready:" >&2
      tail -5 "server$n.log" >&2
      exit 1
    fi
    sleep 0.2
  done
done

# Each writer has objects of its own. Requests may fail while members are down.
write() {
  local round=0 name
  while [ $SECONDS -lt "$seconds" ]; do
    round=$((round + 1))
    for name in {1..40}; do
      name=w$1-$name
      body="{\"metadata\":{\"name\":\"$name\"},\"data\":{\"round\":\"$round\"}}"
      printf 'next\nurl = "%s"\nrequest = POST\njson = "%s"\n' "$(maps $(($1 % 2)))" "${body//\"/\\\"}"
      printf 'next\nurl = "%s/%s"\nrequest = PUT\njson = "%s"\n' "$(maps $(($1 % 2)))" "$name" "${body//\"/\\\"}"
      [ $((RANDOM % 3)) != 0 ] || printf 'next\nurl = "%s/%s"\nrequest = DELETE\n' "$(maps $(($1 % 2)))" "$name"
    done | sed '1d; s/^url.*/&\ncacert = api.crt\nheader = "Authorization: Bearer lab"\noutput = \/dev\/null/' > "w$1"
    curl -s --max-time 20 -K "w$1" || true
  done
}
SECONDS=0
writers=()
for n in 0 1 2 3; do write $n & writers+=($!); done
wait "${writers[@]}"

# What both list, once nobody writes any more.
list() { ask "$(maps "$1")" | grep -E '"(name|resourceVersion|round)":' | sed 1d; }
for try in {1..50}; do
  list 0 > one; list 1 > other
  ! cmp -s one other || [ ! -s one ] || exit 0
  sleep 0.2
done
echo "The API servers list different objects:" >&2
diff one other | head -20 >&2 || true
exit 1
