#!/usr/bin/env bash
# Runs the steps of README.md and checks each of them: three agents find each other by name, one is killed, one is stopped,
# and both return.
#
#   deploy/compose/demo.sh [-with=compose|docker|netns] [PATH/TO/serf]
#
#   compose   the services of compose.yaml, with `docker compose` or `docker-compose`
#   docker    the same containers, with `docker` alone
#   netns     the same agents in network namespaces, without Docker; needs root
#
# The default is the first of these that is available. Containers need a static program; see README.md. Without a path, the
# script builds the program. It removes everything that it creates.
#
# Exit codes: 0 for success, 1 for a failed step, 2 for invalid arguments, 77 if neither Docker nor namespaces are available.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
nodes=(one two three)
timeout=60 # seconds for each check; most take less than ten

usage() { echo "usage: demo.sh [-with=compose|docker|netns] [PATH/TO/serf]" >&2; exit 2; }
backend='' program=''
for argument; do
    case $argument in
        -with=compose | -with=docker | -with=netns) backend=${argument#-with=} ;;
        -* | '') usage ;;
        *) [ -z "$program" ] || usage; program=$argument ;;
    esac
done

# The prefix of all containers, networks and namespaces.
name=serf-demo-$$
scratch=$(mktemp -d) || exit 1
fail() { printf '\n%s\n' "$*" >&2; exit 1; }
# Prints a command and runs it. Prints its output only if it fails.
run() {
    echo "\$ $*"
    "$@" >"$scratch/output" 2>&1 </dev/null || fail "$(cat "$scratch/output")"
}
quietly() { "$@" >"$scratch/output" 2>&1 </dev/null || fail "$*: $(cat "$scratch/output")"; }

# ---- Functions of each backend: can, up, kill, stop, start, ask, health, log, down

has_docker() { command -v docker >/dev/null && docker info >/dev/null 2>&1; }
make_image() {
    mkdir -p "$scratch/image/state" && cp "$here/../../release/Dockerfile" "$scratch/image/" && cp "$program" "$scratch/image/serf" || exit 1
    quietly docker build -q -t "$name" "$scratch/image"
    has_image=yes
    # A program that is not static fails here, because the image has no loader.
    docker run --rm "$name" version >"$scratch/output" 2>&1 ||
        fail "$program does not run in an empty image. It must be static; README.md shows how to build it.
$(cat "$scratch/output")"
}
drop_image() { [ -z "${has_image-}" ] || docker rmi -f "$name" >/dev/null; }
health_of() { docker inspect -f '{{.State.Health.Status}}' "$1"; }

compose_can() {
    has_docker || return
    if docker compose version >/dev/null 2>&1; then
        compose=(docker compose)
    elif docker-compose version >/dev/null 2>&1; then
        compose=(docker-compose)
    else
        return 1
    fi
    # compose.yaml has other defaults.
    export SERF_IMAGE=$name COMPOSE_PROJECT_NAME=$name COMPOSE_FILE=$here/compose.yaml
}
compose_up() { make_image && run "${compose[@]}" up -d; }
compose_kill() { run "${compose[@]}" kill -s SIGKILL "$1"; }
compose_stop() { run "${compose[@]}" stop "$1"; }
compose_start() { run "${compose[@]}" start "$1"; }
compose_ask() { timeout "$timeout" "${compose[@]}" exec -T "$@" </dev/null; }
compose_health() { health_of "$("${compose[@]}" ps -q "$1")"; }
compose_log() { "${compose[@]}" logs --no-color "$1"; }
compose_down() { "${compose[@]}" down -v -t 1 >/dev/null 2>&1; drop_image; }

docker_can() { has_docker; }
docker_up() {
    make_image
    run docker network create "$name"
    local node
    for node in "${nodes[@]}"; do
        seed "$node"
        run docker run -d --name "$name-$node" --hostname "$node" --network "$name" --network-alias "$node" \
            --health-interval 2s --read-only --cap-drop ALL --security-opt no-new-privileges \
            -v "$here/serf.json:/etc/serf/serf.json:ro" "$name" agent -config-dir=/etc/serf "${seeds[@]}"
    done
}
docker_kill() { run docker kill "$name-$1"; }
docker_stop() { run docker stop "$name-$1"; }
docker_start() { run docker start "$name-$1"; }
docker_ask() { timeout "$timeout" docker exec "$name-$1" "${@:2}"; }
docker_health() { health_of "$name-$1"; }
docker_log() { docker logs "$name-$1" 2>&1; }
docker_down() {
    docker rm -f "${nodes[@]/#/$name-}" >/dev/null 2>&1
    docker network rm "$name" >/dev/null 2>&1
    drop_image
}

netns_can() {
    [ "$(id -u)" = 0 ] && command -v ip >/dev/null || return
    ip netns add "$name" 2>/dev/null && ip netns del "$name"
}
# Creates a namespace for each agent, and one for the switch between them. The network of the machine does not change.
netns_up() {
    local node host=0
    [ -d /etc/netns ] || made_netns=yes
    quietly ip netns add "$name"
    quietly ip -n "$name" link add switch type bridge
    quietly ip -n "$name" link set switch up
    for node in "${nodes[@]}"; do
        host=$((host + 1))
        quietly ip netns add "$name-$node"
        quietly ip link add eth0 netns "$name-$node" type veth peer name "$node" netns "$name"
        quietly ip -n "$name" link set "$node" master switch up
        quietly ip -n "$name-$node" addr add "10.79.46.$host/24" dev eth0
        quietly ip -n "$name-$node" link set lo up
        quietly ip -n "$name-$node" link set eth0 up
        echo "10.79.46.$host $node" >>"$scratch/hosts"
    done
    # `ip netns exec` mounts this file as /etc/hosts.
    for node in "${nodes[@]}"; do
        quietly mkdir -p "/etc/netns/$name-$node"
        quietly cp "$scratch/hosts" "/etc/netns/$name-$node/hosts"
    done
    for node in "${nodes[@]}"; do netns_start "$node"; done
}
declare -A pid=()
netns_start() {
    seed "$1"
    set -- "$1" ip netns exec "$name-$1" "$program" agent -node="$1" -config-file="$here/serf.json" "${seeds[@]}"
    echo "\$ ${*:2} &"
    "${@:2}" >>"$scratch/$1.log" 2>&1 </dev/null &
    pid[$1]=$!
    disown # otherwise the shell reports its end
}
netns_end() { # signal, node
    run kill "$1" "${pid[$2]}"
    until_true "$2 has stopped" stopped "$2"
    unset "pid[$2]"
}
stopped() { ! kill -0 "${pid[$1]}" 2>/dev/null; }
netns_kill() { netns_end -KILL "$1"; }
netns_stop() { netns_end -TERM "$1"; }
netns_ask() { timeout "$timeout" ip netns exec "$name-$1" "$program" "${@:3}"; }
netns_health() { netns_ask "$1" serf info >/dev/null && echo healthy; }
netns_log() { cat "$scratch/$1.log"; }
netns_down() {
    local node
    [ "${#pid[@]}" = 0 ] || kill -KILL "${pid[@]}" 2>/dev/null
    for node in "${nodes[@]}"; do
        ip netns del "$name-$node" 2>/dev/null
        rm -rf "/etc/netns/$name-$node"
    done
    ip netns del "$name" 2>/dev/null
    [ -z "${made_netns-}" ] || rmdir /etc/netns 2>/dev/null
}

# ---- Functions for all backends

# Sets the flags with the addresses that a node joins.
seed() {
    local node
    seeds=()
    for node in "${nodes[@]}"; do [ "$node" = "$1" ] || seeds+=("-retry-join=$node"); done
}

# Repeats a check until it succeeds.
until_true() { # description, command...
    local what=$1 end=$((SECONDS + timeout))
    shift
    printf '  %s ' "$what"
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || fail "not within $timeout s: $what"
        printf .
        sleep 0.5
    done
    echo ok
}
# Whether an agent lists a member in this state.
lists() { # agent, member, state
    "${backend}_ask" "$1" serf members 2>/dev/null >"$scratch/members" &&
        awk -v node="$2" -v state="$3" '$1 == node && $3 == state {found = 1} END {exit !found}' "$scratch/members"
}
# Waits until all of these agents list a member in this state.
wait_for() { # member, state, agent...
    local member=$1 state=$2 agent
    shift 2
    for agent; do until_true "$agent lists $member as $state" lists "$agent" "$member" "$state"; done
    show "$1"
}
show() { # agent
    echo "  members of $1:"
    "${backend}_ask" "$1" serf members | sed 's/^/    /'
}
all_alive() {
    local agent member
    for agent in "${nodes[@]}"; do
        for member in "${nodes[@]}"; do lists "$agent" "$member" alive || return; done
    done
}
wait_for_all() { until_true "all agents list three live members" all_alive; show one; }
healthy() { [ "$("${backend}_health" "$1")" = healthy ]; }

finish() {
    local code=$? node
    trap - EXIT
    trap '' INT TERM
    if [ "$code" != 0 ] && [ "$code" != 130 ] && [ -n "${is_up-}" ]; then
        for node in "${nodes[@]}"; do
            echo "---- last lines of the log of $node"
            "${backend}_log" "$node" 2>&1 | tail -n 20
        done
    fi
    [ -z "${begun-}" ] || "${backend}_down"
    rm -rf "$scratch"
    exit "$code"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

if [ -n "$backend" ]; then
    if ! "${backend}_can"; then
        echo "not available on this machine: $backend" >&2
        exit 77
    fi
else
    for backend in compose docker netns ''; do
        [ -n "$backend" ] || { echo "neither Docker nor network namespaces are available on this machine" >&2; exit 77; }
        ! "${backend}_can" || break
    done
fi

if [ -z "$program" ]; then
    root=$here/../..
    target=${CARGO_TARGET_DIR:-$root/target}
    build=(cargo build --release -p serfdom-cli --manifest-path "$root/Cargo.toml")
    case $backend in
        netns) program=$target/release/serf ;;
        *)
            static=$(uname -m)-unknown-linux-musl
            build+=(--target "$static")
            # The C code of `ring` needs no compiler for musl. See release/build.
            export TARGET_CC=cc TARGET_CFLAGS=-U_FORTIFY_SOURCE
            rustup target list --installed 2>/dev/null | grep -qx "$static" || quietly rustup target add "$static"
            program=$target/$static/release/serf
            ;;
    esac
    echo "\$ ${build[*]}"
    "${build[@]}" || fail "the program could not be built"
fi
[ -x "$program" ] || fail "no program: $program"
program=$(realpath "$program")

begun=yes
echo "[1/5] Start three agents ($backend)"
"${backend}_up"
is_up=yes
wait_for_all
for node in "${nodes[@]}"; do until_true "$node is healthy" healthy "$node"; done

echo "[2/5] Kill agent two"
"${backend}_kill" two
wait_for two failed one three

echo "[3/5] Start agent two again"
"${backend}_start" two
wait_for_all

echo "[4/5] Stop agent three"
"${backend}_stop" three
wait_for three left one two

echo "[5/5] Start agent three again"
"${backend}_start" three
wait_for_all
echo "All checks passed."
