#!/usr/bin/env bash
# hosts.sh DIR ETCD COMMAND...: runs a command beside three hosts, 192.0.2.11 to 192.0.2.13.
#
# Each host has its own network namespace, /var/tmp and sshd, and has ETCD in its PATH. The command finds an `ssh`
# that is configured for them, and a `kubectl` that treats them as the pods of the StatefulSet example. Everything
# runs in new namespaces, and ends with the command. DIR is a scratch directory. Needs root.
set -euo pipefail
PATH=$PATH:/usr/sbin
if [ $$ != 1 ]; then
    exec unshare --net --mount --pid --mount-proc --kill-child "$0" "$@"
fi
dir=$(mktemp -d "$1/hosts.XXXX")
mkdir "$dir/bin"
cp "$2" "$dir/bin/etcd"
cp /etc/hosts "$dir/hosts"
mount --bind "$dir/hosts" /etc/hosts
mount -t tmpfs tmpfs /run
mkdir /run/sshd
ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
echo "* $(<"$dir/key.pub")" >"$dir/known_hosts"

ip link set lo up
ip link add name hub type bridge
ip address add 192.0.2.1/24 dev hub
ip link set hub up
for pod in 0 1 2; do
    host=etcd-$pod address=192.0.2.1$((pod + 1))
    echo "$address $host.etcd.gauntlet.svc.cluster.local" >>/etc/hosts
    ip netns add $host
    ip link add name $host type veth peer name eth0 netns $host
    ip link set $host master hub up
    ip -netns $host address add $address/24 dev eth0
    ip -netns $host link set eth0 up
    ip -netns $host link set lo up
    # sshd forks once it listens.
    # shellcheck disable=SC2016
    ip netns exec $host unshare --mount sh -c 'mount -t tmpfs tmpfs /var/tmp && exec "$@"' sh \
        /usr/sbin/sshd -f /dev/null -h "$dir/key" -E "$dir/$host.log" -o PidFile="$dir/$host.pid" \
        -o AuthorizedKeysFile="$dir/key.pub" -o StrictModes=no -o UsePAM=no \
        -o SetEnv="PATH=$dir/bin:/usr/bin:/bin HOME=$dir"
    until [ -s "$dir/$host.pid" ]; do sleep 0.05; done
done

cat >"$dir/bin/ssh" <<END
#!/bin/sh
exec $(command -v ssh) -F none -i $dir/key -o UserKnownHostsFile=$dir/known_hosts -o ControlPath=/run/ssh-%h "\$@"
END
cat >"$dir/bin/kubectl" <<END
#!/bin/sh
[ "\$1 \$2 \$3 \$4 \$6" = "--namespace gauntlet exec --stdin --" ] || exit 125
pid=\$(cat "$dir/\$5.pid")
shift 6
exec nsenter --target "\$pid" --net --mount "\$@"
END
chmod +x "$dir/bin/ssh" "$dir/bin/kubectl"
# Not `exec`: this shell is the namespace's init process, and reaps killed members.
PATH=$dir/bin:$PATH "${@:3}"
