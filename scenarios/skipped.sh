#!/bin/sh
# Skips functions of stock etcd, one per run and in one member only, and says which guarantees notice.
#
#   scenarios/skipped.sh etcd@3.6.17            every function of scenarios/skipped.txt
#   scenarios/skipped.sh etcd@3.5.16 my-list    others, in the same form
#
# The scenario is one of the library, with the fault as its first step. A function that releases call otherwise
# has all its names, with commas between. GAUNTLET names the program, OUT the directory for runs, JOBS how many go
# on at the same time.
set -eu
store=${1:?which store, for example etcd@3.6.17}
here=$(cd "$(dirname "$0")" && pwd)
list=${2:-$here/skipped.txt}
export store here GAUNTLET="${GAUNTLET:-gauntlet}" OUT="${OUT:-runs/skipped}"
mkdir -p "$OUT"

# One line of the list: makes the scenario, runs it, and writes a row of the table.
one() {
    number=$1 scenario=$2 member=$3 phase=$4 returns=$5 function=$6
    symbols=$(printf '%s' "$function" | sed 's/,/", "/g')
    dir=$OUT/$number
    rm -rf "$dir"
    mkdir -p "$dir"
    step="[[step]]\ndo = \"arm\"\nphase = \"$phase\"\ntarget = \"$member\"\nfault = \"skipped\"\nsymbol = [\"$symbols\"]\nact = \"skip\"\nreturns = \"$returns\"\n"
    awk -v step="$step" '/^\[\[step\]\]/ && !made { print step; made = 1 } { print } END { if (!made) print step }' \
        "$here/library/$scenario.toml" > "$dir/$scenario.toml"
    result=$("$GAUNTLET" run "$dir/$scenario.toml" --store "$store" --seed "$number" --out "$dir" --json 2> "$dir/stderr" || true)
    field() { printf '%s' "$result" | sed -n "s/.*\"$1\":$2.*/\1/p"; }
    broken=$(field broken '\[\([^]]*\)\]' | tr -d '"' | sed 's/,/, /g')
    if [ -n "$broken" ]; then
        noticed=$broken
    elif grep -qs '"phase":"skipped"' "$dir"/latest/faults.jsonl; then
        noticed="(never called)"
    elif [ "$(field verdict '"\([a-z ]*\)"')" = holds ]; then
        noticed="**nothing**"
    else
        noticed="($(field sentence '"\([^"]*\)"')$(field error '"\([^"]*\)"' | cut -c1-200))"
    fi
    echo "| \`$function\` | $scenario, $member | $noticed |" > "$dir/row"
    cat "$dir/row" >&2
    find "$dir" -name members -prune -exec rm -rf {} +
}

if [ "${3:-}" = one ]; then
    shift 3
    one "$@"
    exit
fi
rows=$(mktemp)
grep -v '^#' "$list" | awk 'NF == 5 { print ++number, $0 }' > "$rows"
xargs -L 1 -P "${JOBS:-2}" "$0" "$store" "$list" one < "$rows"
printf '\n| skipped in %s | in | noticed by |\n|---|---|---|\n' "$store"
while read -r number _; do cat "$OUT/$number/row"; done < "$rows"
rm "$rows"
