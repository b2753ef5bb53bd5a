# Starts and ends the processes of a test on this machine. Source it after packages.sh.
#
# The test's files are below ROOT. Each process writes its output to ROOT/NAME.log, and its id is in PIDS[NAME]. However
# the test ends, all processes are ended and ROOT is deleted. If it fails, the ends of the logs are shown.

declare -A PIDS
# The signal for processes that still run at the end. `quorate dev` ends its own processes on TERM.
END_BY=TERM

# in_a_folder NAME: makes ROOT, and cleans up when the test ends.
in_a_folder() {
    ROOT=$(mktemp -d "${TMPDIR:-/tmp}/quorate-$1.XXXXXX")
    trap clean_up EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
}

clean_up() {
    local code=$? log pid
    trap - EXIT INT TERM HUP
    if [ "$code" -ne 0 ]; then
        for log in "$ROOT"/*.log; do
            [ -e "$log" ] || continue
            printf -- '--- the end of %s\n' "$(basename "$log")"
            grep -v '^$' "$log" | tail -n 10 || true
        done >&2
    fi
    # The shell would report each killed process.
    exec 2>/dev/null
    for pid in "${PIDS[@]}"; do kill "-$END_BY" "$pid" || true; done
    wait || true
    rm -rf "$ROOT"
    exit "$code"
}

# start NAME COMMAND...: starts a process in the background.
start() {
    local name=$1
    shift
    "$@" >>"$ROOT/$name.log" 2>&1 </dev/null &
    PIDS[$name]=$!
}

# ended NAME: sends SIGTERM to a process, and fails unless it ends cleanly.
ended() {
    kill -TERM "${PIDS[$1]}"
    wait "${PIDS[$1]}" || fail "$1 did not end cleanly"
    unset "PIDS[$1]"
}

# Timeout of until_true, in seconds.
WITHIN=120
# until_true WHAT COMMAND...: retries the command until it succeeds, and fails after the timeout.
until_true() {
    local what=$1 deadline=$((SECONDS + WITHIN))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "waited $WITHIN s in vain until $what"
        sleep 0.1
    done
}

# told_or_ended NAME TEXT: whether a process has printed this text, or has ended.
told_or_ended() { grep -q -- "$2" "$ROOT/$1.log" || ! kill -0 "${PIDS[$1]}"; }

# Prints the start of random loopback addresses for one test, so that its processes can use their usual ports.
own_network() { printf '127.%d.%d\n' $((RANDOM % 254 + 1)) $((RANDOM % 256)); }

# start_replicas QUORATE [OPTION]...: starts three replicas with `quorate dev` and its options. Sets BASE_PORT, REPLICAS
# (their addresses for etcd's clients) and FREE_PORT, which nothing uses yet.
start_replicas() {
    read -r FREE_PORT BASE_PORT < <(free_ports)
    start replicas "$1" dev --data-dir "$ROOT/data" --base-port "$BASE_PORT" --replicas 3 "${@:2}"
    until_true "the replicas are up" told_or_ended replicas ETCDCTL_ENDPOINTS=
    REPLICAS=$(sed -n 's/^export ETCDCTL_ENDPOINTS=//p' "$ROOT/replicas.log")
    [ -n "$REPLICAS" ] || fail "quorate dev has ended"
}

# free_ports: prints a free port of loopback, and a --base-port for `quorate dev` whose ports are free.
free_ports() {
    python3 - <<'PYTHON'
import random, socket

def free(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0

while True:
    base = random.randrange(15000, 30000)
    if all(free(base + port) for port in (-1, 0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23, 100, 101, 200, 201)):
        print(base - 1, base)
        break
PYTHON
}
