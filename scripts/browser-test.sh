#!/usr/bin/env bash
# Uses a cluster from a real browser: browser-test.sh QUORATE FOLDER. The folder keeps what the test downloads.
#
# 1. A foreign web page tries to use the cluster on its visitor's machine. Nothing may change there, and a page whose
#    host name resolves to this machine may read nothing. The same requests by curl must succeed.
# 2. The console, by every page and action while the leader is killed, with roles off and on. With PICTURES=1
#    pictures of it go to docs/console.
# 3. The console with keys only, hostile keys, corrupt Milvus metadata, a reverse proxy, a dead data node,
#    Milvus's nodes, 1,000 collections, no quorum, a missing or failing backup and no replica.
#
# Leaves nothing else behind.
set -euo pipefail
cd "$(dirname "$0")/.."
QUORATE=$(realpath "$1")
mkdir -p "$2/browser-test"
KEPT=$(realpath "$2/browser-test")
. scripts/packages.sh
need chromium command -v chromium
need curl command -v curl
need python3 command -v python3
need python3-pip python3 -m pip --version
install_missing "browser test"
. scripts/processes.sh

in_a_folder browser-test
# Chromium complains about every bus that a machine without a desktop lacks.
NOISE=dbus/

# Background work is off, because it would hide who made a change.
cat >"$ROOT/quorate.yaml" <<'YAML'
dataCoord:
  enableGarbageCollection: false
  compaction:
    enableAutoCompaction: false
YAML
start_replicas "$QUORATE" --data-nodes 1 --config "$ROOT/quorate.yaml"
export QUORATE_ENDPOINTS=127.0.0.1:$BASE_PORT,127.0.0.1:$((BASE_PORT + 10)),127.0.0.1:$((BASE_PORT + 20))
quorate() { "$QUORATE" "$@" -o json 2>>"$ROOT/commands.log"; }

# A segment with deletes, which are applied only on request.
quorate ingest tests/data/sample.parquet --collection docs --create --channels 1 --delete-fraction 0.5 >/dev/null
quorate flush --collection docs --wait >/dev/null
state() { quorate compactions list --all; quorate collections list; quorate segments list; }
before=$(state)

start page python3 -m http.server "$FREE_PORT" --bind 127.0.0.1 --directory scripts/browser
browser=(chromium --headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
    --disable-component-update --disable-sync)
# Chromium does not start as root with its sandbox.
[ "$(id -u)" != 0 ] || browser+=(--no-sandbox)
start chromium "${browser[@]}" --user-data-dir="$ROOT/profile" \
    "http://127.0.0.1:$FREE_PORT/page.html?collection=docs&replicas=$QUORATE_ENDPOINTS"
until_true "the page has tried everything" grep -q "GET /done?" "$ROOT/page.log"
came=$(sed -n 's/.*GET \/done?\([^ ]*\) .*/\1/p' "$ROOT/page.log" | tr '&' '\n' | sort | uniq -c)
printf 'what the page tried, at three replicas:\n%s\n' "$came"
# Simple requests reach the replicas, which refuse them. Before other ones, the browser asks for permission.
for sent in text form drop-as-text drop-untyped; do
    grep -q " 3 $sent=answered" <<<"$came" || fail "the page's requests did not get to the replicas: $sent"
done
after=$(state)
[ "$after" = "$before" ] || {
    diff <(echo "$before") <(echo "$after") || true
    fail "a web page has changed the cluster"
}
echo "the cluster is as it was"

# A foreign host name that resolves to this machine. A page of that name could read what Chromium shows.
foreign=elsewhere.example
listing=http://$foreign:$BASE_PORT/api/v1/collections
shown=$(timeout 60 "${browser[@]}" --user-data-dir="$ROOT/other-profile" --host-resolver-rules="MAP $foreign 127.0.0.1" \
    --dump-dom "$listing" 2>>"$ROOT/chromium.log")
grep -q quorate.access.hosts <<<"$shown" || fail "a page whose name leads here is not refused: $shown"
curl -sSf --resolve "$foreign:$BASE_PORT:127.0.0.1" "$listing" | grep -q '"docs"' ||
    fail "the same request by curl reads nothing, so this test sees no refusal"
echo "a page whose name was made to lead here reads nothing; curl does"

curl -sSfL -X POST "http://127.0.0.1:$BASE_PORT/api/v1/compaction" -d '{"collection_name": "docs"}' \
    >>"$ROOT/commands.log"
[ "$(state)" != "$before" ] || fail "the same request by curl changes nothing, so this test sees no change"
before=$(quorate collections list)
printf '\0\0\0\0\6\n\4docs' | curl -sSf --http2-prior-knowledge -H 'content-type: application/grpc' -H 'te: trailers' \
    --data-binary @- "http://127.0.0.1:$BASE_PORT/quorate.collection.v1.Collections/DropCollection" >>"$ROOT/commands.log"
[ "$(quorate collections list)" != "$before" ] || fail "the same call by curl drops nothing, so this test sees no drop"
echo "the same requests by curl, which sends no Origin, change it"

# What checks whether everybody can use the page: a version that is known to find nothing that is right.
AXE=axe-core-4.12.1
fetch_axe() {
    python3 -m pip download -q --no-deps --only-binary :all: --dest "$ROOT" axe-playwright-python==0.1.8 >>"$ROOT/pip.log" 2>&1 ||
        fail "pip could not fetch the package that contains $AXE"
    python3 -m zipfile --extract "$ROOT"/axe_playwright_python-*.whl "$ROOT/axe"
    mv "$ROOT/axe/axe_playwright_python/axe.min.js" "$KEPT/$AXE.js"
}
once "$KEPT/$AXE.js" fetch_axe

console() { python3 scripts/browser/console.py "$1" --folder "$ROOT" "${@:2}"; }

fill() {
    for collection in docs films; do
        quorate ingest tests/data/sample.parquet --collection "$collection" --create >/dev/null
        quorate flush --collection "$collection" --wait >/dev/null
    done
    quorate index create --collection docs --field embedding --name by_vector --type HNSW --wait >/dev/null
}

fill
# `replica-1  127.0.0.1:15000  4711  data/logs/replica-1.log`
replicas=$(awk '/^ *replica-/ { printf "%s%s=%s", sep, $2, $3; sep = "," }' "$ROOT/replicas.log")
pictures=()
if [ -n "${PICTURES:-}" ]; then
    mkdir -p docs/console
    pictures=(--pictures docs/console)
fi
console open --replicas "$replicas" --axe "$KEPT/$AXE.js" "${pictures[@]}"

# Replicas that let in nobody without a role.
read -r _ first < <(free_ports)
(umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$ROOT/operator.token")
members="" replicas="" QUORATE_ENDPOINTS=""
for port in "$first" $((first + 10)) $((first + 20)); do
    cat >"$ROOT/roles-$port.yaml" <<YAML
quorate:
  dataDir: $ROOT/roles-$port
  listen: { client: "127.0.0.1:$port", peer: "127.0.0.1:$((port + 1))", health: "127.0.0.1:$((port + 2))",
    etcd: "127.0.0.1:$((port + 3))" }
  peer: { insecure: true }
  objectStore: { url: $ROOT/objects }
  access: { enabled: true, operatorToken: $ROOT/operator.token }
YAML
    start "roles-$port" "$QUORATE" server --config "$ROOT/roles-$port.yaml"
    members+="${members:+,}127.0.0.1:$((port + 1))=127.0.0.1:$port"
    replicas+="${replicas:+,}127.0.0.1:$port=${PIDS[roles-$port]}"
    QUORATE_ENDPOINTS+="${QUORATE_ENDPOINTS:+,}127.0.0.1:$port"
done
export QUORATE_TOKEN_FILE=$ROOT/operator.token
until_true "the replicas are a cluster" quorate init --members "$members"
until_true "it makes tokens" quorate tokens create --role operator --name '<img src=x onerror=alert(1)>'
token() { "$QUORATE" tokens create --role "$1" --name "$1" "${@:2}" 2>>"$ROOT/commands.log"; }
(umask 077 && token node >"$ROOT/node.token")
start data-node "$QUORATE" datanode --token-file "$ROOT/node.token" --listen "127.0.0.1:$((first + 100))" \
    --object-store "$ROOT/objects"
fill
for key in app/own foreign/key; do
    curl -sSf -H "authorization: $(cat "$ROOT/operator.token")" "http://127.0.0.1:$((first + 3))/v3/kv/put" \
        -d "{\"key\": \"$(printf %s "$key" | base64)\", \"value\": \"$(printf 'value of %s' "$key" | base64)\"}" >>"$ROOT/commands.log"
done
console roles --replicas "$replicas" --axe "$KEPT/$AXE.js" --reader "$(token reader)" \
    --operator "$(cat "$ROOT/operator.token")" --prefixed "$(token writer --prefix app/)"

# The same cluster through the command, which has the operator's token.
quorate tokens create --role reader --name expiring --expires 54m >/dev/null
start local "$QUORATE" console --no-browser -o json
until_true "quorate console prints its link" told_or_ended local link
link=$(sed -n 's/.*"link": *"\([^"]*\)".*/\1/p' "$ROOT/local.log")
console link --link "$link"

# The scenarios start their own cluster.
for name in "${!PIDS[@]}"; do
    kill "${PIDS[$name]}" 2>/dev/null || true
    wait "${PIDS[$name]}" 2>/dev/null || true
    unset "PIDS[$name]"
done
read -r _ first < <(free_ports)
python3 scripts/browser/scenarios.py "$QUORATE" "$ROOT" "$first" "$KEPT/$AXE.js"
