#!/bin/sh
# Runs a command in new network and mount namespaces, which reach no other network: isolated.sh COMMAND [ARGUMENT]...
set -eu
[ "$(id -u)" = 0 ] || set -- --map-root-user "$@"
exec unshare --net --mount "$@"
