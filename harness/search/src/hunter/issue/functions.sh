# shellcheck shell=bash disable=SC2015,SC2034,SC2086,SC2154
# The functions of a plan's script, one per paragraph. A script includes only those that it uses. Members are numbers.

reproduced() { echo "REPRODUCED: $*"; exit 1; }

give_up() { echo "COULD NOT RUN: $*"; exit 2; }

prepare() {
  etcd=$(type -P "${ETCD:-etcd}") && hash curl || give_up "etcd and curl must be on the PATH"
  [[ $etcd = /* ]] || etcd=$PWD/$etcd
  declare -gA tokens || give_up "bash is older than 4.2"
  dir=$(mktemp -d) && cd "$dir" || give_up "no temporary directory"
  unset "${!ETCD_@}" user pid members voters ids named clients state limit compacted expects_crash; export LC_ALL=C
  [[ $HOSTTYPE = aarch64 ]] && export ETCD_UNSUPPORTED_ARCH=arm64
  trap clean_up EXIT; trap 'give_up interrupted' INT TERM HUP
  base=${PORT:-23790}; : > acked
}

clean_up() {
  local code=$? job
  for job in $(jobs -p); do kill -9 $job; done; wait
  if ((code)); then echo "Logs and data: $dir"; else rm -rf "$dir"; fi
} 2> /dev/null

# retry SECONDS COMMAND...
retry() { local end=$((SECONDS + $1)); until "${@:2}"; do ((SECONDS < end)) || return 1; sleep 0.1; done; }

must() { retry 30 "$@" || { check_exits; give_up "$* failed: ${response:0:200}"; }; }

b64() { printf %s "$1" | base64 | tr -d '\n'; }

# Sets $found to a field of the last response.
field() { found=; [[ $response =~ \"$1\":\ ?\"?([^\",\}]*) ]] && found=${BASH_REMATCH[1]}; }

post() {
  local token=${tokens[$1/$user]}
  curl -q -sSN --noproxy '*' -m ${limit:-5} ${token:+-H "Authorization: $token"} \
    http://127.0.0.1:$((base + 2 * $1 - 2))/v3/$2 -d @- <<< "$3" 2>&1
}

# ask MEMBER PATH JSON: sends one request, as $user if that is set, and sets $response.
ask() {
  if [[ $user && ! ${tokens[$1/$user]} ]]; then
    response=$(post $1 auth/authenticate '{"name":"'$user'","password":"secret"}')
    field token; tokens[$1/$user]=$found
  fi
  response=$(post "$@") && [[ $response = *'"header"'* || $response = '{'*'}' && $response != *'"code"'* ]] && return
  [[ $response = *'permission denied'* ]] || tokens[$1/$user]=
  return 1
}

serves() { ask $1 kv/range '{"key":"AA=="}'; }

# Sets $via to a member that responds to reads.
pick_member() { for via in "${voters[@]}"; do limit=2 serves $via && return; done; }

admin() { must pick_member; must ask $via "$@"; }

enlist() {
  local port
  for port in $((base + 2 * $1 - 2)) $((base + 2 * $1 - 1)); do
    (: < /dev/tcp/127.0.0.1/$port) 2> /dev/null && give_up "port $port is in use: set PORT"
  done
  members[$1]=$1 voters[$1]=$1 peer[$1]=http://127.0.0.1:$port
}

start() {
  [[ ${pid[$1]} ]] && return
  local n cluster url=http://127.0.0.1:$((base + 2 * $1 - 2))
  for n in "${members[@]}"; do cluster+=,m$n=${peer[n]}; done
  echo -n . >> m$1.starts
  local own_flags="flags_m$1[@]" own_variables="variables_m$1[@]"
  env "${variables[@]}" "${!own_variables}" "$etcd" --name m$1 --listen-client-urls $url --advertise-client-urls $url \
    --listen-peer-urls ${peer[$1]} --initial-advertise-peer-urls ${peer[$1]} --initial-cluster ${cluster#,} \
    --initial-cluster-state ${state:-new} "${flags[@]}" "${!own_flags}" >> m$1.log 2>&1 &
  pid[$1]=$!
}

signal() { [[ ! ${pid[$2]} ]] || kill -$1 ${pid[$2]} 2> /dev/null; }

is_gone() { ! kill -0 $1 2> /dev/null; }

# stop SIGNAL MEMBER
stop() {
  [[ ${pid[$2]} ]] || return
  signal $1 $2 || check_exits
  [[ $1 = KILL ]] || { signal CONT $2; must is_gone ${pid[$2]}; }
  wait ${pid[$2]}; pid[$2]=
} 2> /dev/null

# Waits for a voter to respond to a linearizable read.
await() {
  [[ ! ${voters[$1]} ]] || retry 30 serves_or_exited $1
}

serves_or_exited() { check_exits; serves $1; }

heal() {
  local n
  for n in "${members[@]}"; do signal CONT $n; start $n; done
  for n in "${members[@]}"; do await $n; done
  rm -f paused
}

# Runs a command, and waits for it for at most $head_start hundredths of a second.
background() { local i; "$@" & for ((i = 0; i < head_start; i++)); do is_gone $! && break; sleep 0.01; done; }

# Sets $id to a member's ID.
identify() { id=${ids[$1]}; [[ $id ]] || { must ask $1 maintenance/status {}; field member_id; id=$found ids[$1]=$found; }; }

leads() { limit=1 ask $1 maintenance/status {} && field leader && [[ $response = *'"member_id":"'$found'"'* ]]; }

follows() { ! leads $1 && field leader; }

find_leader() { for leader in "${voters[@]}"; do leads $leader && return; done; }

# Sets $follower, if possible to a member that no earlier step has named.
find_follower() {
  local n; find_leader || return; follower=$leader
  for n in "${voters[@]}"; do
    ((n == leader)) || { follower=$n; [[ " ${named[*]} " = *" $n "* ]] || break; }
  done
}

all_but() { local n; for n in "${members[@]}"; do ((n == $1)) || echo $n; done; }

has_revision() { pick_member && field revision && ((found >= $1)); }

has_alarm() { ask $1 maintenance/alarm {} && field alarm; }

# add_member MEMBER IS_LEARNER
add_member() {
  local n
  must pick_member; enlist $1; unset "voters[$1]"
  must ask $via cluster/member/add '{"peerURLs":["'${peer[$1]}'"],"isLearner":'$2'}'
  field ID; ids[$1]=$found
  for n in "${voters[@]}"; do limit=1 serves $n; done
  $2 || voters[$1]=$1
  state=existing start $1
}

promote_member() { identify $1; admin cluster/member/promote '{"ID":"'$id'"}'; voters[$1]=$1; }

remove_member() {
  identify $1; unset "voters[$1]" "members[$1]"
  admin cluster/member/remove '{"ID":"'$id'"}'; stop KILL $1
}

move_leader() { identify $1; find_leader && ask $leader maintenance/transfer-leadership '{"targetID":"'$id'"}'; }

# set_alarm ACTION KIND MEMBER
set_alarm() { identify $3; must ask $3 maintenance/alarm '{"action":"'$1'","alarm":"'$2'","memberID":"'$id'"}'; }

# compact REVISIONS_BEHIND IS_PHYSICAL
compact() { must pick_member; field revision; ask $via kv/compaction '{"revision":'$((found - $1))',"physical":'$2'}'; }

add_user() {
  admin auth/role/add '{"name":"'$1'"}'
  admin auth/user/add '{"name":"'$1'","password":"secret"}'
  admin auth/user/grant '{"user":"'$1'","role":"'$1'"}'
}

# Prints about this many zero bytes in base64.
zeros() { head -c $(($1 / 3 * 3)) /dev/zero | base64 | tr -d '\n'; }

# puts COUNT PREFIX BYTES: writes distinct keys, a hundred per connection.
puts() {
  local i prefix=$2 value batch=()
  while [[ $(b64 "$prefix") = *= ]]; do prefix+=-; done
  prefix=$(b64 "$prefix") value=$(zeros $3); must pick_member
  for ((i = 1; i <= $1; i++)); do
    printf '{"key":"%s%08d","value":"%s"}' "$prefix" $i "$value" > body.$BASHPID.$((i % 100))
    batch+=(--next -s --noproxy '*' -m 5 -H "Authorization:${tokens[$via/$user]}" -d "@body.$BASHPID.$((i % 100))"
      "http://127.0.0.1:$((base + 2 * via - 2))/v3/kv/put")
    ((i % 100 && i < $1)) || { curl -q --fail-early "${batch[@]:1}" > /dev/null; batch=(); }
  done
}

# run_client ID MEMBER USER PAUSE PREFIX...: sends random requests from $mix. Every value is unique.
run_client() {
  local m=$2 user=$3 i prefix keys=() key value padding
  padding=$(zeros $value_bytes)
  for prefix in "${@:5}"; do for ((i = 0; i < key_count; i++)); do keys+=("$(b64 "$prefix$i")"); done; done
  until [[ -e finished ]] || is_gone $$; do
    [[ -e paused || ! -e m$m.starts ]] && { sleep 0.1; continue; }
    key=${keys[RANDOM % ${#keys[@]}]}; printf -v value %04d%08d $1 $((++i))
    "${mix[RANDOM % ${#mix[@]}]}" || sleep 0.05
    [[ $4 = 0 ]] || sleep $4
  done
}

warmed_up() { (($(wc -l < acked) >= 20)); }

acknowledge() { field revision && echo "$found $key $value" >> acked; }

do_put() { ask $m kv/put '{"key":"'$key'","value":"'$value$padding'"}' && acknowledge; }

do_get() {
  local last; last=$(tail -n 1 acked); last=${last%% *}
  ask $m kv/range '{"key":"'$key'"}' && field revision || return
  ((found >= last)) || echo "m$m returned revision $found after revision $last was acknowledged" >> wrong.linearizable
}

do_local_get() {
  local starts; starts=$(< m$m.starts)
  ask $m kv/range '{"key":"'$key'","serializable":true}' && field revision || return
  [[ $(< m$m.starts) = "$seen_starts" ]] && ((found < seen)) &&
    echo "m$m returned revision $found after revision $seen" >> wrong.serializable
  seen=$found seen_starts=$starts
}

do_delete() { ask $m kv/deleterange '{"key":"'$key'"}'; }

do_txn() {
  do_get || return; field mod_revision
  ask $m kv/txn '{"compare":[{"key":"'$key'","target":"MOD","mod_revision":'${found:-0}'}],
    "success":[{"request_put":{"key":"'$key'","value":"'$value$padding'"}}]}' &&
    field succeeded && [[ $found = true ]] && acknowledge
}

do_compact() { do_put && ask $m kv/compaction '{"revision":'$found'}'; }

do_compact_delete() {
  do_delete && field deleted && field revision || return
  local revision=$found
  ask $m kv/compaction '{"revision":'$revision'}' && limit=0.5 watch_from $m $revision
}

do_lease() {
  ask $m lease/grant '{"TTL":60}' && field ID || return
  local lease=$found
  ask $m kv/put '{"key":"'$key'","value":"'$value'","lease":"'$lease'"}' && ask $m lease/revoke '{"ID":"'$lease'"}' &&
    ask $m kv/range '{"key":"'$key'"}' || return
  [[ $response != *'"lease":"'$lease'"'* ]] || echo "m$m returned a key of the revoked lease $lease" >> wrong.lease
}

# watch_from MEMBER REVISION: a watch of all keys receives every revision once, in order. Sets $next.
watch_from() {
  local line revision; next=$2
  while read -r line; do
    [[ $line =~ \"compact_revision\":\"([1-9][0-9]*) ]] && { next=$((BASH_REMATCH[1] + 1)); return; }
    [[ $line = *'curl: ('* ]] && return
    for revision in $(grep -o '"mod_revision":"[0-9]*' <<< "$line" | uniq | cut -d'"' -f4); do
      ((revision == next)) || echo "a watch on m$1 received revision $revision instead of $next" >> wrong.watch
      next=$((revision + 1))
    done
  done < <(post $1 watch '{"create_request":{"key":"AA==","range_end":"AA==","start_revision":'$2'}}')
}

run_watcher() {
  local next=2
  until [[ -e finished ]] || is_gone $$; do [[ -e m$1.starts ]] && serves $1 && limit=10 watch_from $1 $next; sleep 0.1; done
}

# Opens watches from a past revision, and requests progress at once. No event may follow a notification that covers it.
check_progress() {
  local n round line progress revision
  for ((round = 0; round < 3; round++)); do
    for n in "${voters[@]}"; do
      must ask $n kv/put '{"key":"AQ=="}'; field revision; revision=$found progress=0
      while read -r line; do
        [[ $line = *'"header"'* && ! $line =~ \"(events|created|canceled)\" ]] && response=$line && field revision && progress=$found
        [[ $line = *'"mod_revision":"'$revision'"'* ]] && ((progress >= revision)) &&
          reproduced "a watch on m$n received progress to revision $progress, and then the event of revision $revision"
      done < <(limit=0.5 post $n watch '{"create_request":{"key":"AQ==","start_revision":'$revision'}} {"progress_request":{}}')
    done
  done
}

# Ends the script if a member has exited by itself. Failures of the machine or the configuration are not crashes.
check_exits() {
  local n line
  for n in "${members[@]}"; do
    [[ ${pid[n]} ]] && is_gone ${pid[n]} || continue
    line=$(grep -aE '^panic|^fatal error|"level":"(panic|fatal)"| C \| ' m$n.log | grep -avE '("caller":"|\| )etcdmain' | tail -n 1)
    grep -aqE 'no space left|too many open|out of memory|cannot allocate|already in use|new OS thread' m$n.log && line=
    if [[ $line && $expects_crash ]]; then
      grep -aFA 200 -e "${line:0:300}" m$n.log | grep -aqFe "$crash_in" || give_up "m$n crashed outside $crash_in: see m$n.log"
      reproduced "m$n crashed: ${line:0:300}"
    fi
    give_up "m$n exited: see m$n.log"
  done
}

# check_responses GUARANTEE
check_responses() { [[ ! -s wrong.$1 ]] || reproduced "$(head -n 1 wrong.$1)"; }

is_live() { check_exits; { ask $1 kv/put '{"key":"AQ=="}' || [[ $response = *'space exceeded'* ]]; } && serves $1; }

check_live() {
  local n
  for n in "${voters[@]}"; do
    retry 60 is_live $n || reproduced "m$n does not serve 60 s after the last fault: ${response:0:200}"
  done
}

# Every acknowledged write has its own revision, and the last one of each key keeps it.
check_writes() {
  local n revision key value
  [[ -s acked ]] || give_up "no write was acknowledged"
  revision=$(cut -d' ' -f1 acked | sort -n | uniq -d | head -n 1)
  [[ $revision ]] && reproduced "two writes were acknowledged with revision $revision"
  while read -r revision key value; do
    for n in "${voters[@]}"; do
      must ask $n kv/range '{"key":"'$key'"}'; field mod_revision
      if [[ $response = *'"value":"'$value* ]]; then
        ((found == revision)) || reproduced "m$n has the write of revision $revision at revision $found"
      elif ask $n kv/range '{"key":"'$key'","revision":'$revision'}' || [[ $response = *'future revision'* ]]; then
        [[ $response = *'"value":"'$value* ]] || reproduced "m$n lacks the acknowledged write of revision $revision"
      fi
    done
  done < <(sort -k2,2 -k1,1nr acked | sort -suk2,2)
}

# check_agreement VIEW ARGUMENT...: a difference counts if no member's view changes in three rounds.
check_agreement() {
  local n round views last same=0
  for ((round = 0; round < 20; round++)); do
    views=
    for n in "${voters[@]}"; do must $1 $n "${@:2}"; views+=$'\n'"m$n $view"; done
    (($(cut -sd' ' -f2- <<< "$views" | sort -u | wc -l) == 1)) && return
    [[ $views = "$last" ]] || same=0 last=$views
    ((++same < 3)) || reproduced "the members disagree:$views"
    sleep 0.5
  done
  give_up "the members did not come to rest"
}

view_data() {
  limit=20 ask $1 kv/range '{"key":"AA==","range_end":"AA=="}' && field revision &&
    view="is at revision $found, with checksum $(cut -d'}' -f2- <<< "$response" | cksum)"
}

# Hashes are comparable only at the same compacted revision. The JSON gateway of older releases lacks this request.
view_hash() {
  serves $1 && ask $1 maintenance/hashkv {} || { view='has no hash'; [[ $response = *'Not Found'* ]]; return; }
  field compact_revision; found=$((found > 0 ? found : 0))
  ((found == ${compacted:=$found})) && field hash && view="has hash $found"
}

view_members() {
  serves $1 && ask $1 cluster/member/list {} &&
    view="lists $(grep -oE '"ID":"[0-9]+"|"isLearner":true' <<< "$response" | tr '\n' ' ')"
}

# view_access MEMBER USER KEY
view_access() {
  local user=$2; tokens[$1/$user]=
  view="accepts a write by $user"
  ask $1 kv/put '{"key":"'"$(b64 "$3")"'"}' && return
  [[ $response =~ permission\ denied|invalid\ auth\ token ]] && view="rejects a write by $user: ${BASH_REMATCH[0]}"
}
