#!/usr/bin/env bash
# on-host.sh HOST ARGUMENT...: runs member.sh on a host. Calls share one ssh connection, so that faults are prompt.
exec ssh -o BatchMode=yes -o ConnectTimeout=10 \
    -o ControlMaster=auto -o ControlPersist=30 -o ControlPath="$HOME/.ssh/gauntlet-%C" \
    "$1" "bash -s -- $(printf '%q ' "${@:2}")" <"$(dirname "$0")/member.sh"
