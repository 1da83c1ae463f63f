#!/usr/bin/env bash
# Shows Traefik and Prometheus following applications through Consul's API, without Consul. See README.md.
#
# Exit codes: 0 for success, 1 for a failed step, 2 for invalid arguments, 77 if namespaces or a program are not available.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=$PATH:/usr/sbin
fail() { echo "$2" >&2; exit "$1"; }

[[ $# -le 1 && ${1-} != -* ]] || fail 2 "usage: demo.sh [PATH/TO/serf]"
program=${1:-$here/../../target/release/serf}
[ -x "$program" ] || fail 1 "no program at $program: run \`cargo build --release\`"
program=$(realpath "$program")
hash traefik prometheus busybox curl jq ip || fail 77 "the demo needs these programs: see $here/README.md"
grep -qa __meta_consul_ "$(command -v prometheus)" || fail 77 "this Prometheus lacks consul_sd_configs: see $here/README.md"
# The prefix of all namespaces.
prefix=serf-consul-$$
machines=()
declare -A address

# ---- Machines

on() { (cd "$root/$1" && ip netns exec "$prefix-$1" "${@:2}"); }
# Starts a program in the background. Its log and its process ID are in NAME.log and NAME.pid.
# shellcheck disable=SC2016 # The inner shell expands the variables.
start() { on "$1" sh -c '"$@" >>"$0.log" 2>&1 & echo $! >"$0.pid"' "${@:2}"; }
create() {
    machines+=("$1")
    address[$1]=10.79.48.${#machines[@]}
    mkdir "$root/$1"
    ip netns add "$prefix-$1"
    ip -n "$prefix" link add "$1" master switch up type veth peer name eth0 netns "$prefix-$1"
    on "$1" sh -c "ip addr add ${address[$1]}/24 dev eth0 && ip link set eth0 up && ip link set lo up"
}
clean_up() {
    set +e
    for machine in "${machines[@]}"; do
        ip netns pids "$prefix-$machine" | xargs -r kill -KILL
        ip netns del "$prefix-$machine"
    done
    ip netns del "$prefix"
    rm -rf "$root"
} >/dev/null 2>&1

# ---- Programs

# Any member serves as a join address. With two of them, one can be down.
start_agent() {
    start "$1" agent "$program" agent -node="$1" -config-file="$here/agent.json" -encrypt-file="$root/key" \
        -retry-join="${address[edge-1]}" -retry-join="${address[edge-2]}" -retry-interval=1s
}
kill_agent() { kill -KILL "$(cat "$root/$1/agent.pid")"; }
start_clients() {
    start "$1" traefik traefik --configFile="$here/traefik.yml"
    # Prometheus waits 15 s after an error, so it starts when its agent answers.
    get "$1" --retry 30 --retry-delay 1 --retry-connrefused 127.0.0.1:8500/v1/catalog/services >/dev/null || fail 1 "$(cat "$root/$1/agent.log")"
    start "$1" prometheus prometheus --config.file="$here/prometheus.yml" --storage.tsdb.path=metrics --web.listen-address=127.0.0.1:9090
}
start_application() {
    create "$1"
    start_agent "$1"
    start "$1" app "$here/app.sh" "$1"
}

# ---- Results

get() { on "$1" curl -fsS --noproxy '*' --max-time 2 "${@:2}" 2>&1; }
# The applications that answer twelve requests. A failed request adds its error.
traefik_uses() { get "$1" -H 'Host: shop.example' 'http://127.0.0.1/?[1-12]'; }
# The targets whose last scrape has succeeded.
prometheus_uses() { get "$1" 127.0.0.1:9090/api/v1/targets | jq -r '.data.activeTargets[] | select(.health == "up") | .labels.node' 2>&1; }
# Waits until a program on a machine uses exactly these applications.
expect() {
    local name=$1 machine=$2 wanted=${*:3} deadline=$((SECONDS + 45)) found
    until found=$("${name}_uses" "$machine" | sort -u | paste -sd ' ') && [ "$found" = "$wanted" ]; do
        ((SECONDS < deadline)) || fail 1 "$name on $machine uses \"$found\", not \"$wanted\":"$'\n'"$(tail "$root/$machine"/*.log)"
        sleep 0.2
    done
    printf '  %2d s  %-10s on %s: %s\n' $((SECONDS - step_start)) "${name^}" "$machine" "$found"
}
step() { step_start=$SECONDS; echo "$1"; }

# ---- The demo

ip netns add "$prefix" || fail 77 "network namespaces are not available: run the demo as root on Linux"
root=$(mktemp -d)
trap clean_up EXIT
ip -n "$prefix" link add switch up type bridge
(umask 077; "$program" keygen >"$root/key")

step "[1/4] Start two machines with Traefik and Prometheus, and three applications that register themselves"
for machine in edge-1 edge-2; do create "$machine"; done
for machine in edge-1 edge-2; do start_agent "$machine"; done
for machine in web-1 web-2 web-3; do start_application "$machine"; done
for machine in edge-1 edge-2; do start_clients "$machine"; done
for name in traefik prometheus; do
    for machine in edge-1 edge-2; do expect "$name" "$machine" web-1 web-2 web-3; done
done

step "[2/4] Kill the agent of web-1: its application leaves"
kill_agent web-1
for name in traefik prometheus; do
    for machine in edge-1 edge-2; do expect "$name" "$machine" web-2 web-3; done
done

step "[3/4] Kill the agent of edge-1, and add web-4: edge-2 follows, and edge-1 keeps its last list"
kill_agent edge-1
start_application web-4
for name in traefik prometheus; do expect "$name" edge-2 web-2 web-3 web-4; done
for name in traefik prometheus; do expect "$name" edge-1 web-2 web-3; done

step "[4/4] Start both agents again: web-1 returns without a registration, and edge-1 catches up"
for machine in web-1 edge-1; do start_agent "$machine"; done
for machine in edge-2 edge-1; do expect traefik "$machine" web-1 web-2 web-3 web-4; done
echo "Traefik and Prometheus have worked through all steps, without a server."
