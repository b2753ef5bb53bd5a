#!/usr/bin/env bash
# Records a release for the tests of later ones: fixtures.sh QUORATE XTASK FOLDER. A cluster of one replica and one data
# node gets some data of every kind and is killed. Then the folder has
#   cluster.tar.gz   data folder of the replica (`replica`) and object store (`objects`)
#   state.snapshot   a snapshot of the same state
#   backup.tar.gz    the backup target (`backup`), with a first snapshot and the archived log
#   answers.json     the release's answers about that state
#   protocol.gz      descriptors of its protocol
#   commands.txt     its commands, each with its options
#   settings.tsv     its settings with their defaults
#   chart.tar.gz     its Helm chart
# Run it once for each release, with the released binary, and never again.
set -euo pipefail
cd "$(dirname "$0")/.."
QUORATE=$(realpath "$1")
XTASK=$(realpath "$2")
mkdir -p "$3"
OUT=$(realpath "$3")
. scripts/packages.sh
. scripts/processes.sh
in_a_folder fixtures
END_BY=KILL
# The replica's address is in its state: `tests/tests/cluster/released.rs` starts it there again.
HOST=127.83.17.5
export QUORATE_ENDPOINTS=$HOST:13333 AWS_EC2_METADATA_DISABLED=true
json() { "$QUORATE" "$@" -o json; }

start replica "$QUORATE" server --data-dir "$ROOT/replica" --client-listen $HOST:13333 --peer-listen $HOST:13334 \
    --health-listen $HOST:9091 --set quorate.peer.insecure=true --set quorate.listen.etcd=$HOST:2379 \
    --set quorate.objectStore.url="$ROOT/objects" --set quorate.snapshot.target="$ROOT/backup"
until_true "the cluster is formed" "$QUORATE" init --members $HOST:13334=$HOST:13333
start node "$QUORATE" datanode --listen $HOST:21124 --object-store "$ROOT/objects" --sync-interval-ms 500

# Rows in two partitions, some of them deleted, an index, and settings of the collection.
until_true "a data node serves" "$QUORATE" ingest tests/data/pandas.parquet --collection docs --create
"$QUORATE" partitions create old --collection docs
"$QUORATE" ingest tests/data/pandas.parquet --collection docs --partition old --delete-fraction 0.1
vector=embedding
"$QUORATE" index create --collection docs --field "$vector"
"$QUORATE" collections set docs dataCoord.segment.maxSize=64MB
"$QUORATE" flush --collection docs --wait
"$QUORATE" compact --collection docs --wait
"$QUORATE" index create --collection docs --field "$vector" --wait
"$QUORATE" collections create gone --field id:int64:primary
"$QUORATE" collections drop gone </dev/null
"$QUORATE" meta put fixture "of a release"
"$QUORATE" tokens create --role reader --name somebody >/dev/null
# Keys of etcd's clients: overwritten ones, deleted ones, and one with a lease.
etcd() { curl --silent --fail --max-time 10 "http://$HOST:2379/v3/$1" --data "$2"; }
text() { printf %s "$1" | base64; }
etcd lease/grant '{"ID": 7, "TTL": 1000000}' >/dev/null
for number in $(seq 100 199); do
    etcd kv/put "{\"key\": \"$(text "k/$number")\", \"value\": \"$(text "$number")\"}" >/dev/null
done
etcd kv/put "{\"key\": \"$(text k/100)\", \"value\": \"$(text again)\", \"lease\": 7}" >/dev/null
etcd kv/deleterange "{\"key\": \"$(text k/110)\", \"range_end\": \"$(text k/120)\"}" >/dev/null
# A value that is stored in an entry file and a blob file.
large=90000
etcd kv/put "{\"key\": \"$(text large)\", \"value\": \"$(head -c $large /dev/zero | base64 -w0)\"}" >/dev/null

# The answers must stay true, so the data node ends first, and data nodes and jobs are not recorded.
ended node
{
    printf '{"collections": %s,\n' "$(json collections list)"
    printf '"collection": %s,\n' "$(json collections show docs)"
    printf '"partitions": %s,\n' "$(json partitions list --collection docs)"
    printf '"segments": %s,\n' "$(json segments list)"
    printf '"indexes": %s,\n' "$(json index list)"
    printf '"annotations": %s,\n' "$(json meta list)"
    printf '"tokens": %s,\n' "$(json tokens list)"
    printf '"large_value_bytes": %s,\n' $large
    printf '"keys": %s}\n' "$(etcd kv/range "{\"key\": \"$(text k/)\", \"range_end\": \"$(text k0)\"}")"
} | python3 -m json.tool >"$OUT/answers.json"
"$QUORATE" snapshot save "$ROOT/state.snapshot"
cp "$ROOT/state.snapshot" "$OUT/"
is_archived() { json status --serving | grep '"lag_ms": 0' >/dev/null; }
until_true "the log is archived" is_archived
# The replica is killed, so that later releases must recover its folder.
kill -KILL "${PIDS[replica]}"
wait "${PIDS[replica]}" || true
unset "PIDS[replica]"
tar --create --sparse --sort=name --owner=0 --group=0 --numeric-owner --directory "$ROOT" replica objects | gzip -9n >"$OUT/cluster.tar.gz"
tar --create --sort=name --owner=0 --group=0 --numeric-owner --directory "$ROOT" backup | gzip -9n >"$OUT/backup.tar.gz"

tar --create --sort=name --owner=0 --group=0 --numeric-owner --directory cluster/helm quorate | gzip -9n >"$OUT/chart.tar.gz"

"$XTASK" descriptors "$ROOT/protocol"
gzip -9nc "$ROOT/protocol" >"$OUT/protocol.gz"
json config show | python3 -c 'import json, sys
for setting in json.load(sys.stdin):
    print(setting["key"], setting["value"], sep="\t")' >"$OUT/settings.tsv"

# commands [WORD]...: prints a command with its options, and then its subcommands.
commands() {
    local help below
    help=$("$QUORATE" "$@" --help)
    below=$(printf '%s\n' "$help" | sed -n '/^Usage:/,/^Options:/s/^  \([a-z][a-z-]*\) .*/\1/p' | grep -vx -e help -e quorate || true)
    printf '%s:%s\n' "$*" "$(printf '%s\n' "$help" | sed -n 's/^  *\(-[a-zA-Z], \)\{0,1\}\(--[a-z0-9-]*\).*/ \2/p' |
        sort -u | tr -d '\n')"
    for name in $below; do commands "$@" "$name"; done
}
commands >"$OUT/commands.txt"
ls -l "$OUT"
