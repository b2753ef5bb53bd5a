#!/usr/bin/env bash
# Tests what cluster/ ships: cluster-test.sh QUORATE. Starts replicas and data nodes as separate processes by the
# command lines of the systemd units and with the shipped configuration, over TLS and with roles. Restarts them one by
# one under load, replaces one, and shows who is refused: wrong certificates, a wrong cluster, and callers whose role
# does not allow a command.
#
# Only host names and paths are changed: quorate-N.example.net becomes an address of the loopback network, so that the
# ports stay as shipped. Leaves nothing behind.
set -euo pipefail
cd "$(dirname "$0")/.."
QUORATE=$(realpath "$1")
. scripts/packages.sh
. scripts/conda.sh
. scripts/skips.sh
. scripts/processes.sh
in_a_folder cluster-test
# Command lines of units are split at spaces, which the path of the build folder may contain.
ln -s "$QUORATE" "$ROOT/quorate"
QUORATE=$ROOT/quorate
# On SIGTERM, replicas would first wait for each other.
END_BY=KILL
ETC=$ROOT/etc
VAR=$ROOT/var
NET=$(own_network)
STARTED=$SECONDS

# --- processes ----------------------------------------------------------------------------------

step() { printf '%4d s  %s\n' $((SECONDS - STARTED)) "$*"; }

# localized INSTANCE: replaces hosts, addresses and paths in shipped text by those of this test.
localized() {
    sed -e "s/quorate-\([0-9]\)\.example\.net/$NET.\1/g" \
        -e "s/datanode-\([0-9]\)\.example\.net/$NET.10\1/g" \
        -e "s/0\.0\.0\.0/$NET.$1/g" \
        -e "s#s3://<bucket>/<prefix>#$VAR/objects#g" \
        -e "s#/etc/quorate#$ETC#g" -e "s#/var/lib/quorate#$VAR#g" \
        -e "s#/usr/bin/quorate#$QUORATE#g"
}

# command_of UNIT INSTANCE HOST: prints the command of a unit, as systemd would read it.
command_of() {
    local line
    line=$(sed -n 's/^ExecStart=//p' "cluster/systemd/$1@.service")
    [ -n "$line" ] || fail "cluster/systemd/$1@.service has no ExecStart"
    printf '%s\n' "${line//%i/$2}" | localized "$3"
}

start_replica() {
    local command
    command=$(command_of quorate "$1" "$1")
    # The shell splits the command at spaces, as systemd does.
    # shellcheck disable=SC2086
    start "replica-$1" $command
}

start_data_node() {
    local command
    command=$(command_of quorate-datanode "$1" "10$1")
    # shellcheck disable=SC2086,SC2046
    start "datanode-$1" env $(grep -v '^#' "$ETC/datanode-$1.env") $command
}

# --- commands -----------------------------------------------------------------------------------

ENDPOINTS=$NET.1:13333,$NET.2:13333,$NET.3:13333
# as NAME COMMAND...: runs a command of quorate with that certificate.
as() {
    local name=$1
    shift
    "$QUORATE" --endpoints "$ENDPOINTS" --timeout "${PATIENCE:-30}" --tls-dir "$ETC/certs/$name" "$@"
}
cli() { as operator "$@"; }
json() { cli -o json "$@"; }

# refused WORDS COMMAND...: fails unless the command fails and prints WORDS.
refused() {
    local words=$1 said
    shift
    if said=$("$@" 2>&1); then
        fail "not refused: $*"
    fi
    case $said in
    *"$words"*) printf '          refused: %s\n' "$(printf '%s' "$said" | tail -n 1 | cut -c 1-220)" ;;
    *) fail "refused without \"$words\": $said" ;;
    esac
}

logged() { grep -q -- "$2" "$ROOT/$1.log"; }
# http_ok HOST [PORT]: whether the process with this health port is ready.
http_ok() { (exec 3<>"/dev/tcp/$1/${2:-9091}" && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && grep -q '200 OK' <&3); }
leader() { json status --serving | sed -n '/"leader": {/,/}/s/.*"node_id": \([0-9]*\).*/\1/p'; }
leads() { [ -n "$(leader)" ]; }
# node_of HOST: prints the node id of the replica at a host.
node_of() {
    json member list | tr -d '\n ' | tr '{' '\n' | grep "\"client_address\":\"$1:13333\"" |
        sed -n 's/.*"node_id":\([0-9]*\).*/\1/p'
}
voters() { json member list | grep -c '"voter": true' || true; }
three_voters() { [ "$(voters)" = 3 ]; }
data_nodes() { [ "$(json nodes list | grep -c '"address"')" = "$1" ]; }
in_certs() { "$QUORATE" certs --out "$ETC/certs" --per-holder "$@" >/dev/null; }

# --- the units, the compose file, the chart -------------------------------------------------------

export PYTHON_MODULES=yaml
compose=(docker compose)
if [ "${NO_SKIPS:-}" = 1 ]; then
    need systemd command -v systemd-analyze
    need python3-yaml scripts/python.sh -c ''
    install_missing cluster-test
    conda_programs kubernetes-helm=4.2.0
    PATH=$PROGRAMS:$PATH
    conda_prefix docker-compose=5.5.1
    compose=("$PREFIX/bin/docker-compose")
fi
if command -v systemd-analyze >/dev/null 2>&1; then
    scripts/verify-units.sh cluster/systemd "$QUORATE"
    step "units: systemd-analyze verify finds nothing"
else
    skip "the check of the units" "systemd-analyze is missing"
fi
if scripts/python.sh -c '' 2>/dev/null; then
    checked=$(scripts/python.sh scripts/check-deployment.py) || fail "cluster/ has mistakes"
    step "$checked: YAML, references and blocks are right"
else
    skip "the check of the compose files and the chart" "python3-yaml is missing"
fi
if "${compose[@]}" version >/dev/null 2>&1; then
    "${compose[@]}" -f cluster/compose/compose.yaml config --quiet || fail "docker refuses the compose file"
    step "compose file: docker compose config accepts it"
else
    skip "the check of the compose file by Docker" "docker compose is missing"
fi

# --- a cluster ------------------------------------------------------------------------------------

mkdir -p "$ETC" "$VAR"
in_certs --hosts "$NET.1,$NET.2,$NET.3" --client operator --client writer --client reader --client stranger \
    --client datanode-1 --client datanode-2
for n in 1 2 3; do localized "$n" <"cluster/config/quorate-$n.yaml" >"$ETC/quorate-$n.yaml"; done
for n in 1 2; do localized "10$n" <"cluster/config/datanode-$n.env" >"$ETC/datanode-$n.env"; done
for n in 1 2 3; do start_replica "$n"; done
for n in 1 2 3; do until_true "replica $n listens" logged "replica-$n" listening; done
PATIENCE=5 refused "is not in a cluster yet" cli collections list
cli init --members "$NET.1:13334=$NET.1:13333,$NET.2:13334=$NET.2:13333,$NET.3:13334=$NET.3:13333" >/dev/null
until_true "there is a leader" leads
for n in 1 2; do start_data_node "$n"; done
until_true "both data nodes are there" data_nodes 2
for n in 1 2; do until_true "data node $n is ready" http_ok "$NET.10$n" 21125; done
step "three replicas and two data nodes are up, over TLS"

# --- a rolling restart under load -----------------------------------------------------------------

sample=tests/data/sample.parquet
as writer ingest "$sample" --collection packages --create --rate 250 >"$ROOT/ingest.out" 2>"$ROOT/ingest.log" </dev/null &
PIDS[ingest]=$!
for n in 1 2 3; do
    ended "replica-$n"
    start_replica "$n"
    until_true "replica $n is ready" http_ok "$NET.$n"
    until_true "there is a leader after replica $n" leads
    step "replica $n restarted"
done
kill -0 "${PIDS[ingest]}" 2>/dev/null || step "note: all rows were in before the last restart"
wait "${PIDS[ingest]}" || fail "ingest failed during the rolling restart: $(tail -n 1 "$ROOT/ingest.log")"
unset 'PIDS[ingest]'
as writer flush --collection packages --wait >/dev/null
verified() {
    cli verify "$sample" --collection packages >/dev/null ||
        fail "verify: rows are lost or wrong"
    cli check --full >/dev/null || fail "the replicas differ"
}
verified
step "rolling restart: every row is stored once, the replicas are equal"

# --- leadership on request ------------------------------------------------------------------------

before=$(leader)
cli leader transfer >/dev/null
until_true "there is a leader" leads
[ "$(leader)" != "$before" ] || fail "leadership was not handed over"
step "leadership handed over from node $before to node $(leader)"

# --- who is refused -------------------------------------------------------------------------------

"$QUORATE" certs --out "$ROOT/stranger" --per-holder --hosts "$NET.9" --clients 1 >/dev/null
refused "its certificate is signed by an unknown CA" "$QUORATE" --endpoints "$NET.1:13333" --timeout 3 \
    --tls-ca "$ROOT/stranger/ca.pem" collections list
refused "rejected our certificate" "$QUORATE" --endpoints "$NET.1:13333" --timeout 3 \
    --tls-ca "$ETC/certs/ca.pem" --tls-cert "$ROOT/stranger/client-1/cert.pem" \
    --tls-key "$ROOT/stranger/client-1/key.pem" collections list
refused "the request has no token" "$QUORATE" --endpoints "$NET.1:13333" --timeout 3 \
    --tls-ca "$ETC/certs/ca.pem" collections list
logged replica-1 "rejected connection" || fail "replica 1 does not log whom it refused"
step "clients with a wrong certificate are refused and logged, and so are those that show nothing"

# Valid certificates whose name has no role, or not the needed one.
refused "has no role" as stranger collections list
refused "operator" as reader collections drop packages
refused "operator" as writer member remove 1
as reader verify "$sample" --collection packages >/dev/null || fail "a reader cannot read"

# Tokens give a role to clients whose certificate has none.
cli tokens create --name ci --role reader >"$ROOT/token" 2>/dev/null
as stranger --token-file "$ROOT/token" collections list >/dev/null || fail "a reader's token is not taken"
refused "operator" as stranger --token-file "$ROOT/token" collections drop packages
"$QUORATE" --endpoints "$ENDPOINTS" --tls-ca "$ETC/certs/ca.pem" --token-file "$ROOT/token" collections list \
    >/dev/null || fail "a token is not taken without a certificate"
cli tokens revoke ci >/dev/null
token_ends() { ! as stranger --token-file "$ROOT/token" collections list; }
until_true "the revoked token is refused" token_ends
cli audit | grep -i token >/dev/null || fail "the audit trail does not tell of the token"
step "who has no role, or another one, is refused; a token ends when it is revoked"

# Data nodes' ports refuse clients without a certificate.
json nodes list | grep '"certificate": "datanode-1"' >/dev/null || fail "the port of data node 1 has no TLS"
refused "" "$QUORATE" --endpoints "$NET.101:21124" --timeout 3 collections list
until_true "data node 1 logs whom it refused" logged datanode-1 "rejected connection"
step "data nodes' ports speak TLS and refuse strangers"

# The peers' port refuses a client's certificate.
refused "is the peer port" "$QUORATE" --endpoints "$NET.1:13334" --timeout 3 \
    --tls-ca "$ETC/certs/ca.pem" --tls-cert "$ETC/certs/reader/cert.pem" \
    --tls-key "$ETC/certs/reader/key.pem" collections list
logged replica-1 "rejected a peer.*reader" || fail "replica 1 does not log the client that acted as a peer"

# A replica with certificates of another authority, and one without any.
sed -e "s#$ETC/certs/$NET.3#$ROOT/stranger/$NET.9#g" \
    -e "s#$NET.3#$NET.9#g" -e "s#replica-3#stranger#" "$ETC/quorate-3.yaml" >"$ETC/quorate-9.yaml"
start_replica 9
until_true "the stranger listens" logged replica-9 listening
refused "its certificate is signed by an unknown CA" cli member add "$NET.9:13334=$NET.9:13333"
ended replica-9
refused "quorate certs" "$QUORATE" server --data-dir "$ROOT/none" --peer-listen "$NET.9:13334" \
    --client-listen "$NET.9:13333" --health-listen "$NET.9:9091"
step "replicas with a wrong certificate, or none, are refused"

# A replica of another cluster, with its own objects, is not added. Members refuse it at a member's address, too.
in_certs --hosts "$NET.8"
sed -e "s#$NET.3#$NET.8#g" -e "s#replica-3#other#" -e "s#$VAR/objects#$VAR/other-objects#" \
    "$ETC/quorate-3.yaml" >"$ETC/quorate-8.yaml"
start_replica 8
until_true "the other cluster's replica listens" logged replica-8 listening
cli init --members "$NET.8:13334=$NET.8:13333" >/dev/null
refused "already" cli member add "$NET.8:13334=$NET.8:13333"
ended replica-8
ended replica-3
identity=$VAR/replica-3/identity.json
cp "$identity" "$ROOT/identity.json"
sed -i 's/"cluster_id": "[^"]*"/"cluster_id": "another"/' "$identity"
start_replica 3
until_true "replica 3 logs the wrong cluster" logged replica-3 "this is cluster another"
until_true "the others log the wrong cluster" grep -q "this is cluster another" "$ROOT/replica-1.log" "$ROOT/replica-2.log"
printf '          refused: %s\n' "$(grep -h "this is cluster another" "$ROOT/replica-3.log" | head -n 1 | cut -c 1-220)"
ended replica-3
cp "$ROOT/identity.json" "$identity"
start_replica 3
until_true "replica 3 is back" http_ok "$NET.3"
step "a replica of another cluster is refused, and logged on both sides"

# --- one replica replaced by another --------------------------------------------------------------

in_certs --hosts "$NET.4"
sed -e "s#$NET.3#$NET.4#g" -e "s#replica-3#replica-4#" "$ETC/quorate-3.yaml" >"$ETC/quorate-4.yaml"
old=$(node_of "$NET.3")
[ -n "$old" ] || fail "member list does not show the replica at $NET.3"
start_replica 4
until_true "the new replica listens" logged replica-4 listening
cli member add "$NET.4:13334=$NET.4:13333" >/dev/null
cli member remove "$old" >/dev/null
ENDPOINTS=$NET.1:13333,$NET.2:13333,$NET.4:13333
until_true "there are three voters" three_voters
gone() { ! kill -0 "${PIDS[replica-3]}" 2>/dev/null; }
until_true "the removed replica ends" gone
if wait "${PIDS[replica-3]}"; then fail "the removed replica ended as if nothing was"; fi
unset 'PIDS[replica-3]'
logged replica-3 "was removed from cluster" || fail "the removed replica does not say why it ended"
refused "was removed from cluster" "$QUORATE" server --config "$ETC/quorate-3.yaml"
cli ingest "$sample" --collection again --create >/dev/null 2>&1 </dev/null || fail "ingest after the replacement"
cli flush --collection again --wait >/dev/null
verified
step "node $old replaced by node $(node_of "$NET.4"), which has everything"

for name in datanode-1 datanode-2 replica-1 replica-2 replica-4; do ended "$name"; done
step "stopped; all passed"
