#!/usr/bin/env bash
# in-pod.sh POD ARGUMENT...: runs the ssh example's member.sh in a pod.
exec kubectl --namespace gauntlet exec --stdin "$1" -- bash -s -- "${@:2}" <"$(dirname "$0")/../ssh/member.sh"
