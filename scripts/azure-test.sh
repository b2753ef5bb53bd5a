#!/usr/bin/env bash
# Runs the demo, a backup and a restore to a point in time on Azurite, Azure's emulator: azure-test.sh QUORATE
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
# shellcheck source=scripts/conda.sh
. scripts/conda.sh
# shellcheck source=scripts/processes.sh
. scripts/processes.sh
quorate=$(realpath "$1")

conda_prefix nodejs=22.12.0
PATH=$PREFIX/bin:$PATH
azurite=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/azurite-3.37.0
install_azurite() {
    npm install --silent --ignore-scripts --no-audit --prefix "$azurite" "azurite@${azurite##*-}" && touch "$azurite/complete"
}
once "$azurite/complete" install_azurite

in_a_folder azure-test
network=$(own_network)
# With an endpoint and a key, no client asks Azure or a metadata service.
AZURE_STORAGE_ACCOUNT_KEY=$(head -c 32 /dev/urandom | base64)
export AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_ACCOUNT_NAME=test AZURE_STORAGE_ENDPOINT=http://$network.9:10000/test
export AZURE_ALLOW_HTTP=true no_proxy='*'
AZURITE_ACCOUNTS=test:$AZURE_STORAGE_ACCOUNT_KEY start azurite node "$azurite/node_modules/.bin/azurite-blob" --silent \
    --blobHost "$network.9" --location "$ROOT" --disableTelemetry --skipApiVersionCheck

# Quorate creates no container. This request has Azure's Shared Key signature.
create_container() {
    local now version=2021-08-06 key signature
    now=$(LC_ALL=C date -u '+%a, %d %b %Y %T GMT')
    key=$(base64 -d <<<"$AZURE_STORAGE_ACCOUNT_KEY" | od -An -vtx1 | tr -d ' \n')
    signature=$(printf 'PUT\n\n\n\n\n\n\n\n\n\n\n\nx-ms-date:%s\nx-ms-version:%s\n/test/test/files\nrestype:container' "$now" $version |
        openssl dgst -sha256 -mac HMAC -macopt "hexkey:$key" -binary | base64)
    curl --silent --fail --request PUT "$AZURE_STORAGE_ENDPOINT/files?restype=container" --header "x-ms-date: $now" \
        --header "x-ms-version: $version" --header "Authorization: SharedKey test:$signature"
}
until_true "Azurite has a container" create_container

"$quorate" demo --object-store az://files/demo

replica() {
    start "$1" "$quorate" server --data-dir "$ROOT/$1" --client-listen "$network.$1:13333" --peer-listen "$network.$1:13334" \
        --health-listen "$network.$1:9091" --set quorate.peer.insecure=true --set "quorate.listen.etcd=$network.$1:2379" "${@:2}"
    export QUORATE_ENDPOINTS=$network.$1
}
is_archived() { "$quorate" status --serving -o json | grep '"lag_ms": 0' >/dev/null; }
has() { "$quorate" meta list | grep -w "$1" >/dev/null; }

replica 1 --set quorate.snapshot.target=az://files/backup
"$quorate" member apply --members "$network.1"
until_true "the first snapshot is saved" is_archived
"$quorate" meta put early 1
# The snapshot becomes larger than one block.
for number in $(seq 12); do
    printf '{"key": "%s", "value": "%s"}' "$(base64 <<<"$number")" "$(head -c 1000000 /dev/urandom | base64 -w0)" |
        curl --silent --fail --output /dev/null --data @- "http://$network.1:2379/v3/kv/put"
done
moment=$(date -u +%FT%T.%NZ)
"$quorate" meta put late 1
"$quorate" snapshot save az://files/manual.snapshot
"$quorate" snapshot status az://files/manual.snapshot
ended 1
"$quorate" snapshot verify az://files/backup

"$quorate" snapshot restore az://files/backup --data-dir "$ROOT/2" --initial-cluster "$network.2" --name "$network.2" --until "$moment"
replica 2
until_true "the restored cluster has the early write" has early
restored=$("$quorate" meta list)
! grep -qw late <<<"$restored" || fail "the restore has a write from after $moment"
"$quorate" snapshot restore az://files/backup --data-dir "$ROOT/3" --initial-cluster "$network.3" --name "$network.3"
replica 3
until_true "the latest state has the late write" has late

if AZURE_STORAGE_ACCOUNT_KEY=$(base64 <<<wrong) "$quorate" snapshot list az://files/backup 2>"$ROOT/rejection"; then
    fail "a wrong key is accepted"
fi
grep -q 403 "$ROOT/rejection" || fail "a wrong key is not reported: $(cat "$ROOT/rejection")"
echo "on Azurite, the demo passes, and a backup restores to a point in time and to its end"
