#!/bin/sh
# For tests: parses flags as etcd does, and rejects those that match a pattern. Tests fill in the words in capitals.
# It handles --version and --help whatever else is passed, and its help text is wrong.
case " $* " in
  *" --version "*) echo "etcd Version: VERSION"; exit 0 ;;
  *" --help "*)
    echo "  --max-wals"
    printf '    %s=true|false (ALPHA - default=false)\n' AllAlpha Gone LeaseCheckpoint NewAlpha
    printf '    %s=true|false (BETA - default=true)\n' FastLeaseKeepAlive NewBeta
    exit 0 ;;
esac
for flag; do
  case $flag in
    --feature-gates=Gone=*) echo "invalid value \"Gone=true\" for flag -feature-gates: unrecognized feature gate: Gone" ;;
    --gauntlet-*|REJECTED) name=${flag%%=*}; echo "flag provided but not defined: ${name#-}" ;;
    *) continue ;;
  esac >&2
  printf 'Usage:\n  --name\n' >&2; exit 2
done
