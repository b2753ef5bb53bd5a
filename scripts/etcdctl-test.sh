#!/usr/bin/env bash
# Uses three replicas through etcdctl, like members of etcd: etcdctl-test.sh FOLDER QUORATE. FOLDER is where Debian's
# etcd is unpacked, if none is installed.
#
# The same commands go to three members of etcd. The outputs must be equal, except for ids, hashes, sizes, times,
# addresses and the release. At the end, each store takes a snapshot of the other, and mirrors it. Leaves nothing
# behind.
set -euo pipefail
cd "$(dirname "$0")/.."
ETCD=$(scripts/etcd.sh "$1")
ETCDCTL=$(scripts/etcd.sh "$1" etcdctl)
QUORATE=$(realpath "$2")
export ETCDCTL_API=3
. scripts/packages.sh
. scripts/processes.sh
need curl command -v curl
install_missing "etcdctl test"

# --- one store's session ------------------------------------------------------------------------

# Runs a command, and prints it with its output, and with its exit code if it fails. Input is shown, too.
ctl() {
    printf '\n$ etcdctl %s\n' "$*"
    "$ETCDCTL" "$@" 2>&1 || printf '(exit code %s)\n' $?
}
quiet() { "$ETCDCTL" "$@" >/dev/null; }

# has_lines FILE COUNT: whether the file has at least that many lines.
has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }
# has_keys PREFIX COUNT: whether exactly that many keys have the prefix.
has_keys() { [ "$("$ETCDCTL" get --prefix --keys-only "$1" | grep -c .)" = "$2" ]; }

# begin NAME COMMAND...: starts a command in the background, with its output in the file NAME. It ends after 120 s.
begin() {
    local name=$1
    shift
    timeout --signal=INT 120 "$ETCDCTL" "$@" >"$OUT/$name" 2>&1 </dev/null &
    STARTED[$name]=$!
}

# end NAME: interrupts the command, as Ctrl-C does, and prints its output.
end() {
    kill -INT "${STARTED[$1]}" 2>/dev/null || true
    wait "${STARTED[$1]}" || true
    printf '\n$ %s\n' "$1"
    cat "$OUT/$1"
}

keys() {
    for pair in a=1 b=3 ab=2 c=2; do ctl put "${pair%=*}" "${pair#*=}"; done
    ctl put a 4 --prev-kv
    ctl put a --ignore-value
    ctl put none --ignore-value
    ctl put a 5 --ignore-lease
    ctl put a 5 --lease=1234
    ctl put '' 5
    printf 'from\nstdin' | ctl put b
    ctl get a
    # A store without users lets in whoever brings a password.
    ctl --user root:secret get a
    ctl get none
    ctl get a b
    ctl get a --prefix
    ctl get a --prefix --print-value-only
    ctl get b --from-key --keys-only
    ctl get '' --prefix --limit=2
    for target in CREATE KEY MODIFY VALUE VERSION; do
        ctl get '' --prefix --sort-by="$target" --order=DESCEND
        ctl get '' --prefix --sort-by="$target" --order=ASCEND --limit=3
    done
    ctl get a --rev=2
    ctl get a --rev=1000
    ctl get '' --prefix --consistency=l -w json
    ctl get a --hex
    ctl get a --write-out=fields
    ctl del none
    ctl del c --prev-kv
    ctl del a --prefix --prev-kv
    ctl put d 1
    ctl del b --from-key
    ctl compaction 5
    ctl compaction 5
    ctl get a --rev=4
}

txns() {
    ctl put t 1
    ctl txn <<'TXN'
mod("t") > "0"
value("t") = "1"

put t "2"
get t
del none

get t

TXN
    ctl txn <<'TXN'
version("t") = "1"
create("other") = "0"

put t "3"

get t
put other "1"

TXN
    ctl txn <<'TXN'
value("t") > "0"

put t "4"
put t "5"


TXN
}

# Watches begin at a revision, so that they miss nothing, however late they are created.
watches() {
    local next watch
    next=$(($("$ETCDCTL" get w -w json | sed 's/.*"revision":\([0-9]*\).*/\1/') + 1))
    begin 'watch --prefix' watch w --prefix --prev-kv --rev="$next"
    begin 'watch of a range' watch w1 w2 --rev="$next"
    for value in 1 2; do quiet put w2 "$value"; done
    quiet del w2
    quiet put w1 last
    for watch in 'watch --prefix' 'watch of a range'; do
        until_true "$watch has told all" grep -q last "$OUT/$watch"
        end "$watch"
    done
    begin 'watch of forgotten history' watch w --rev=1
    until_true "the end of the watch" grep -q compacted "$OUT/watch of forgotten history"
    end 'watch of forgotten history'
}

leases() {
    local id
    id=$("$ETCDCTL" lease grant 600 | cut -d' ' -f2)
    ctl lease grant 600
    ctl lease timetolive "$id"
    ctl put l1 x --lease="$id"
    # There is only one key, because etcd lists several in any order.
    ctl lease timetolive "$id" --keys
    ctl put l2 x --lease="$id"
    ctl lease keep-alive --once "$id"
    ctl lease list
    ctl lease revoke "$id"
    ctl get l --prefix
    ctl lease revoke "$id"
    ctl lease timetolive "$id"
    ctl lease keep-alive --once "$id"
}

locks() {
    begin 'lock, the first' lock lock
    until_true "the first has the lock" has_lines "$OUT/lock, the first" 1
    begin 'lock, the second' lock lock
    until_true "the second waits" has_keys lock/ 2
    [ ! -s "$OUT/lock, the second" ] || printf 'two have the lock\n'
    end 'lock, the first'
    until_true "the second has the lock" has_lines "$OUT/lock, the second" 1
    end 'lock, the second'
    ctl lock lock echo "in its time"
}

elections() {
    begin 'elect one' elect vote one
    until_true "one is elected" has_lines "$OUT/elect one" 2
    begin 'elect --listen' elect --listen vote
    until_true "who listens knows" has_lines "$OUT/elect --listen" 2
    begin 'elect two' elect vote two
    until_true "two waits" has_keys vote/ 2
    end 'elect one'
    until_true "two is elected" has_lines "$OUT/elect two" 2
    until_true "who listens knows of two" has_lines "$OUT/elect --listen" 4
    end 'elect --listen'
    end 'elect two'
}

# etcdctl makes its locks and elections from keys. These are the services for them, as the JSON gateway has them.
services() {
    local lock vote leader lease
    lock='"name": "'$(b64 lock)'"' vote='"name": "'$(b64 vote)'"'
    for lease in 26 27; do post lease/grant '{"ID": '$lease', "TTL": 600}'; done
    post lock/lock "{$lock, \"lease\": 26}"
    post lock/lock "{$lock, \"lease\": 27}" >"$OUT/second" &
    STARTED[second]=$!
    until_true "the second waits" has_keys lock/ 2
    ! grep -q header "$OUT/second" || printf 'two have the lock\n'
    post lock/unlock '{"key": "'"$(b64 lock/1a)"'"}'
    wait "${STARTED[second]}"
    cat "$OUT/second"
    post lock/lock "{$lock, \"lease\": 28}"
    post lock/unlock '{}'

    post election/leader "{$vote}"
    post election/campaign "{$vote, \"lease\": 26, \"value\": \"$(b64 one)\"}"
    leader=$(grep -o '"leader":{.*}' "$OUT/answer" | sed 's/}}$/}/')
    post election/leader "{$vote}"
    post election/proclaim "{$leader, \"value\": \"$(b64 two)\"}"
    post election/leader "{$vote}"
    post election/resign "{$leader}"
    post election/proclaim "{$leader, \"value\": \"$(b64 late)\"}"
    post election/resign '{}'
    for lease in 26 27; do post lease/revoke '{"ID": '$lease'}'; done
}

b64() { printf %s "$1" | base64; }

# post PATH BODY: sends a request to the first member, and prints it with the answer.
post() {
    printf '\n$ curl %s %s\n' "$1" "$2"
    curl -sS "http://${ETCDCTL_ENDPOINTS%%,*}/v3/$1" -d "$2" |
        sed -E 's/"(cluster_id|member_id|raft_term)":"[0-9]+"/"\1":"N"/g' | tee "$OUT/answer"
    printf '\n'
}

# Replaces what differs from run to run, so that outputs can be compared, and the release: the replicas name a newer one
# than Debian's etcd. Debian builds etcd with a newer JSON gateway, which adds spaces and omits the field `error`.
alike() {
    sed -E -e '/^\{"level":"warn"/d' -e 's/, "/,"/g' \
        -e 's/^\{"error":(".*"),"message":\1,"code":([0-9]+)\}$/{"code":\2,"message":\1}/' \
        -e 's/127\.[0-9]+\.[0-9]+\.[0-9]+:[0-9]+/ADDRESS/g' \
        -e 's/"(cluster_id|member_id|raft_term)":[0-9]+/"\1":N/g' \
        -e 's/"(ClusterID|MemberID|RaftTerm)" : [0-9]+/"\1" : N/' \
        -e 's/^ADDRESS, [0-9]+$/ADDRESS, HASH/' -e 's/\b[0-9a-f]{10,16}\b/ID/g' \
        -e 's/took = [^ ]+/took = TIME/' -e 's/remaining\([0-9]+s\)/remaining(TIME)/' \
        -e 's/^ADDRESS, [0-9]+, /ADDRESS, ID, /' -e 's/^[0-9]+, started/ID, started/' -e 's#https://ADDRESS#http://ADDRESS#' \
        -e 's/^(ADDRESS, ID), [0-9.]+, [^,]+, (true|false), (true|false), [0-9]+, [0-9]+, [0-9]+,/\1, RELEASE, SIZE, \2, \3, N, N, N,/' \
        -e 's/^ID, started, [^,]+/ID, started, NAME/'
}

members() {
    ctl endpoint health | alike | sort
    ctl endpoint status | alike | sort
    until_true "all members have the same hash" have_one_hash
    ctl endpoint hashkv | alike | sort
    ctl endpoint health --cluster | alike | sort
    ctl member list | alike | sort
    ctl alarm list
    ctl defrag | alike | sort
}

# Only requests that change no member: tests/etcd_command has the others.
member_errors() {
    local listed url ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%%,*}
    export ETCDCTL_ENDPOINTS
    listed=$("$ETCDCTL" member list | sed -n 1p)
    url=$(cut -d, -f4 <<<"$listed" | tr -d ' ')
    # etcd rejects MemberAdd as unhealthy until a member has been connected to the others for 5 s.
    is_settled() { [[ $("$ETCDCTL" member add again --peer-urls="$url" 2>&1) != *"unhealthy cluster"* ]]; }
    until_true "members can be added" is_settled
    ctl member add again --peer-urls="$url"
    ctl member promote "${listed%%,*}" | sed 's/^\(. etcdctl member promote\) .*/\1 ID/'
    ctl member promote 1234
    ctl member remove 1234
    ctl member update 1234 --peer-urls=http://127.0.0.1:1
}

users() {
    local root=--user=root:secret app=--user=app:one
    ctl auth status
    ctl auth enable
    ctl user add root:secret
    ctl user grant-role root root
    ctl user add app:one
    ctl user add app:again
    ctl user add nobody --no-password
    ctl user grant-role app app
    ctl role add app
    ctl role add app
    ctl role grant-permission app --prefix readwrite app/
    ctl role grant-permission app read a c
    ctl role grant-permission app --from-key write z
    ctl user grant-role app app
    ctl user list
    ctl user get app --detail
    ctl role list
    ctl auth enable
    until_true "all members have enabled authentication" all_need_user
    ctl put app/key 1
    ctl --user=app:wrong get app/key
    ctl "$app" put app/key 1
    ctl "$app" get app/key
    ctl "$app" put b 1
    ctl "$app" get t
    ctl "$app" user list
    ctl "$root" user delete root
    ctl "$root" role revoke-permission app z --from-key
    ctl "$root" role revoke-permission app none
    ctl "$root" role get app
    ctl "$root" user passwd app --interactive=false <<<two
    ctl "$app" get app/key
    ctl --user=app:two get app/key
    ctl "$root" user revoke-role app app
    ctl --user=app:two get app/key
    ctl "$root" auth status
    ctl "$root" auth disable
    until_true "all members have disabled authentication" none_needs_user
    for user in app nobody root app; do ctl user delete "$user"; done
    ctl role delete app
}

all_need_user() {
    local endpoint
    for endpoint in ${ETCDCTL_ENDPOINTS//,/ }; do
        ! ETCDCTL_ENDPOINTS=$endpoint "$ETCDCTL" get a || return 1
    done
}

none_needs_user() {
    local endpoint
    for endpoint in ${ETCDCTL_ENDPOINTS//,/ }; do
        ETCDCTL_ENDPOINTS=$endpoint "$ETCDCTL" get a || return 1
    done
}

have_one_hash() { [ "$("$ETCDCTL" endpoint hashkv | cut -d' ' -f2 | sort -u | wc -l)" = 1 ]; }

# session NAME ENDPOINTS: runs all parts against one store. Call it in a subshell.
session() {
    OUT=$ROOT/$1
    mkdir -p "$OUT"
    export ETCDCTL_ENDPOINTS=$2
    declare -A STARTED
    # A write that deletes nothing.
    until_true "$1 takes writes" "$ETCDCTL" del x
    {
        trap 'kill "${STARTED[@]}" 2>/dev/null || true' EXIT
        for part in keys txns watches leases locks elections services members member_errors users; do
            printf '\n== %s\n' "$part"
            "$part"
        done
    } | alike >"$ROOT/$1.txt"
}

# --- both ---------------------------------------------------------------------------------------

# start_etcd: starts three members. Sets MEMBERS to their addresses.
start_etcd() {
    local net n all=
    net=$(own_network)
    for n in 1 2 3; do all=$all,etcd-$n=http://$net.$n:2380; done
    # With several uncommitted changes, etcd 3.5.16 can read an outdated user from its buffer.
    for n in 1 2 3; do
        start "etcd-$n" "$ETCD" --name "etcd-$n" --data-dir "$ROOT/etcd-$n" --logger zap --log-level warn \
            --listen-client-urls "http://$net.$n:2379" --advertise-client-urls "http://$net.$n:2379" \
            --listen-peer-urls "http://$net.$n:2380" --initial-advertise-peer-urls "http://$net.$n:2380" \
            --initial-cluster "${all#,}" --backend-batch-limit=1
    done
    MEMBERS=$net.1:2379,$net.2:2379,$net.3:2379
}

in_a_folder etcdctl-test
start_etcd
start_replicas "$QUORATE" --data-nodes 0
session etcd "$MEMBERS" &
PIDS[session]=$!
(session quorate "$REPLICAS")
wait "${PIDS[session]}"
unset 'PIDS[session]'
diff -u "$ROOT/etcd.txt" "$ROOT/quorate.txt" || fail "etcdctl shows the replicas (+) otherwise than etcd (-)"
printf '%s commands of etcdctl and curl print what they print with etcd\n' "$(grep -c '^\$' "$ROOT/etcd.txt")"

# contents ENDPOINTS: prints all keys with their values, revisions and leases, and the leases.
contents() {
    "$ETCDCTL" --endpoints="$1" get --prefix '' -w json | sed 's/"header":{[^}]*},//'
    # Without an answer, this would wait for ever.
    timeout 60 "$ETCDCTL" --endpoints="$1" lease list | sort
}

# etcdctl's locks and elections leave short leases behind. One could expire between the snapshot and the comparison.
revoke_short_leases() {
    local id
    for id in $(timeout 60 "$ETCDCTL" --endpoints="$REPLICAS" lease list | tail -n +2); do
        [[ $("$ETCDCTL" --endpoints="$REPLICAS" lease timetolive "$id") != *"TTL(600s)"* ]] || continue
        # It may have expired meanwhile.
        "$ETCDCTL" --endpoints="$REPLICAS" lease revoke "$id" &>/dev/null || true
    done
    [[ $(timeout 60 "$ETCDCTL" --endpoints="$REPLICAS" lease list) != "found 0 "* ]] || fail "no lease is left to compare"
}

# A new member of etcd must restore a snapshot of the replicas, and new replicas must copy one of that member.
snapshots() {
    local member file=$ROOT/replicas.snapshot revision status port
    member=$(own_network).1
    local cluster=(--name restored --initial-cluster "restored=http://$member:2380"
        --initial-advertise-peer-urls "http://$member:2380" --data-dir "$ROOT/restored")
    revoke_short_leases
    "$ETCDCTL" --endpoints="${REPLICAS%%,*}" snapshot save "$file" >"$ROOT/snapshots.log" 2>&1
    revision=$("$ETCDCTL" --endpoints="$REPLICAS" get x -w json | sed 's/.*"revision":\([0-9]*\).*/\1/')
    # Hash, revision, number of rows and size.
    status=$("$ETCDCTL" snapshot status "$file" 2>>"$ROOT/snapshots.log")
    [[ $status == *", $revision, "* ]] || fail "the snapshot is not of revision $revision, but: $status"
    "$ETCDCTL" snapshot restore "$file" "${cluster[@]}" >>"$ROOT/snapshots.log" 2>&1
    start restored "$ETCD" "${cluster[@]}" --logger zap --log-level warn --listen-peer-urls "http://$member:2380" \
        --listen-client-urls "http://$member:2379" --advertise-client-urls "http://$member:2379"
    until_true "the restored member answers" "$ETCDCTL" --endpoints="$member:2379" get x
    diff <(contents "$REPLICAS") <(contents "$member:2379") || fail "the restored member (>) has something else (<)"

    for n in 1 2 3; do quiet --endpoints="$member:2379" put "later/$n" "$n"; done
    quiet --endpoints="$member:2379" del later/2
    "$ETCDCTL" --endpoints="$member:2379" snapshot save "$ROOT/etcd.snapshot" >>"$ROOT/snapshots.log" 2>&1
    read -r _ port < <(free_ports)
    start copy "$QUORATE" dev --data-dir "$ROOT/copy" --base-port "$port" --replicas 1 --data-nodes 0
    until_true "the new replica is up" told_or_ended copy ETCDCTL_ENDPOINTS=
    "$QUORATE" --endpoints "127.0.0.1:$port" migrate etcd --from-file "$ROOT/etcd.snapshot" >>"$ROOT/snapshots.log"
    diff <(contents "$member:2379") <(contents "127.0.0.1:$((port + 3))") ||
        fail "the new replica (>) has something else than the file (<)"
    ended copy
}
snapshots
printf 'etcd restores a snapshot of the replicas, and a new replica copies one of etcd\n'

# mirrored FROM TO PREFIX: make-mirror must copy existing keys and later changes, under another prefix.
mirrored() {
    local from=$1 to=$2 prefix=$3
    for n in 1 2 3; do quiet --endpoints="$from" put "$prefix/$n" "$n"; done
    start "mirror-$prefix" "$ETCDCTL" --endpoints="$from" make-mirror --prefix="$prefix/" \
        --dest-prefix="copy-of-$prefix/" "${to%%,*}"
    copied() { [ "$("$ETCDCTL" --endpoints="$to" get --prefix --print-value-only "copy-of-$prefix/" | paste -sd' ')" = "$1" ]; }
    until_true "what was there is copied" copied "1 2 3"
    quiet --endpoints="$from" del "$prefix/2"
    quiet --endpoints="$from" put "$prefix/4" 4
    until_true "changes are copied" copied "1 3 4"
}
mirrored "$MEMBERS" "$REPLICAS" in
mirrored "$REPLICAS" "$MEMBERS" out
printf 'make-mirror copies in both directions\n'

# This takes a minute. Only its end is checked, not this machine's speed.
ETCDCTL_ENDPOINTS=$REPLICAS "$ETCDCTL" check perf >"$ROOT/perf.txt" 2>&1 || true
grep -o 'Throughput is .*\|Slowest request took .*\|Stddev is .*' "$ROOT/perf.txt" >"$ROOT/perf" || true
has_lines "$ROOT/perf" 3 || fail "check perf does not come to its end: $(tail -n 1 "$ROOT/perf.txt")"
printf 'check perf: %s\n' "$(paste -sd, "$ROOT/perf" | sed 's/,/, /g')"
