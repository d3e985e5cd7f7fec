#!/usr/bin/env bash
# member.sh NAME COMMAND [ARGUMENT...]: controls one etcd member and its links. Runs as root on the member's machine.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
dir=/var/tmp/gauntlet/${1:?}
qdisc=6a:

# The pid file may be stale, so the process must also name the member's directory.
is_running() { [ -s "$dir/pid" ] && grep -qsF "$dir/" "/proc/$(<"$dir/pid")/cmdline"; }
wait_for_exit() { while is_running; do sleep 0.05; done; }
resolve() { if [[ $1 =~ ^[0-9.]+$ ]]; then echo "$1"; else getent ahostsv4 "$1" | awk 'NR == 1 { print $1 }'; fi; }
can_connect() { timeout 0.5 bash -c "exec 3<>/dev/tcp/$1/$2" 2>/dev/null; }

signal() {
    is_running || { echo "etcd is not running" >&2; exit 1; }
    kill -s "$1" "$(<"$dir/pid")"
}

heal() {
    nft 'add table inet gauntlet; delete table inet gauntlet'
    for device in $(tc qdisc show | awk -v handle=$qdisc '$3 == handle { print $5 }'); do
        tc qdisc delete dev "$device" root
    done
}

teardown() {
    if is_running; then signal KILL; fi
    wait_for_exit
    heal
    rm -rf "$dir"
}

case $2 in
setup) teardown; mkdir -p "$dir" ;;
teardown) teardown ;;
start)
    wait_for_exit
    [ "$(uname -m)" != aarch64 ] || export ETCD_UNSUPPORTED_ARCH=arm64 # for etcd 3.4
    setsid etcd "${@:3}" </dev/null >>"$dir/log" 2>&1 &
    echo $! >"$dir/pid"
    ;;
stop) signal TERM; wait_for_exit ;;
signal) signal "$3" ;;
log) [ ! -e "$dir/log" ] || cat "$dir/log" ;;
partition) # PEER_HOST PEER_PORT OWN_PORT: drops what this member sends to a peer, whichever side connected.
    address=$(resolve "$3")
    nft "add table inet gauntlet
        add chain inet gauntlet output { type filter hook output priority 0; }
        add rule inet gauntlet output ip daddr $address tcp dport $4 drop
        add rule inet gauntlet output ip daddr $address tcp sport $5 drop"
    ;;
probe) # PEER_HOST PEER_PORT: exits with 1 only if a connection was attempted, and failed or timed out.
    address=$(resolve "$3") || { echo "cannot resolve $3" >&2; exit 2; }
    can_connect "$address" "$4" || exit $(($? == 124 ? 1 : $?))
    ;;
slow) # PEER_HOST PEER_PORT PEER_NAME BYTES_PER_SECOND: limits the bandwidth, and prints the traffic under the limit.
    address=$(resolve "$3") class=$qdisc${5#m}
    device=$(ip route get "$address" | sed -n 's/.* dev \([^ ]*\).*/\1/p')
    [[ $(tc qdisc show dev "$device") == *" $qdisc "* ]] || tc qdisc add dev "$device" root handle $qdisc htb
    tc class add dev "$device" parent $qdisc classid "$class" htb rate "$6"bps quantum 1500
    tc filter add dev "$device" parent $qdisc protocol ip u32 match ip dst "$address" flowid "$class"
    can_connect "$address" "$4" || true
    tc -s class show dev "$device" classid "$class" | grep 'Sent [1-9]' || true
    ;;
reset) ss --kill --no-header --tcp --numeric dst "$(resolve "$3")" dport = ":$4" ;;
heal) heal ;;
*) echo "unknown command: $2" >&2; exit 2 ;;
esac
