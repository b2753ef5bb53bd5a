#!/bin/sh
# Runs a command in its own network and mount namespaces: isolate.sh COMMAND [ARGUMENT]...
#
# The machine's firewall, routes and resolver do not apply there, and the command cannot change them. Its bridges, hosts
# and mounts disappear with its last process. It sets its resolver by writing to /run/quorate-faults/resolv.conf.
set -eu

# shellcheck disable=SC2016 # The inner shell expands the variables.
exec unshare --net --mount --propagation slave sh -euc '
    ip link set lo up
    own=/run/quorate-faults
    for directory in /run/netns $own; do
        mkdir -p $directory
        mount -t tmpfs tmpfs $directory
    done
    # nscd and systemd-resolved would look names up in the namespace of the machine.
    [ ! -d /run/nscd ] || mount -t tmpfs tmpfs /run/nscd
    echo "hosts: files dns" >$own/nsswitch.conf
    : >$own/resolv.conf
    for file in nsswitch.conf resolv.conf; do
        mount --bind $own/$file /etc/$file
    done
    exec "$@"
' isolate.sh "$@"
