#!/usr/bin/env bash
# in-pod.sh POD ARGUMENT...: runs the ssh example's member.sh in a pod. Like ssh, exits with 255 if it cannot.

# kubectl exits with 1 after its own errors, so the script's exit code 1 travels as 101.
# shellcheck disable=SC2016
in_pod='bash -s -- "$@"; code=$?; exit $((code == 1 ? 101 : code))'
{
    errors=$(kubectl --namespace gauntlet exec --stdin "$1" -- bash -c "$in_pod" bash "${@:2}" \
        <"$(dirname "$0")/../ssh/member.sh" 2>&1 >&3 3>&-)
    code=$?
} 3>&1
printf %s "$errors" | grep -v '^command terminated with exit code' >&2
case $code in
1) exit 255 ;;
101) exit 1 ;;
*) exit "$code" ;;
esac
