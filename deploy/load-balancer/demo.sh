#!/usr/bin/env bash
# Shows HAProxy following its web servers. See README.md.
#
# Exit codes: 0 for success, 1 for a failed step, 2 for invalid arguments, 77 if neither Docker nor namespaces are available.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=$PATH:/usr/sbin
fail() { echo "$2" >&2; exit "$1"; }

backends=(docker netns)
case ${1-} in -with=docker | -with=netns) backends=("${1#-with=}"); shift ;; esac
[[ $# -le 1 && ${1-} != -* ]] || fail 2 "usage: demo.sh [-with=docker|netns] [PATH/TO/serf]"
program=${1:-$here/../../target/release/serf}
[ -x "$program" ] || fail 1 "no program at $program: run \`cargo build --release\`"
hash haproxy busybox || fail 1 "the demo needs HAProxy and BusyBox: run \`apt-get install haproxy busybox\`"
# The prefix of all containers, networks and namespaces.
prefix=serf-lb-$$
machines=()

# ---- Functions of each backend: available, setup, create, address, exec, destroy, teardown

docker_available() { docker info; }
# The image consists of the programs of this machine and their libraries, so nothing is downloaded.
docker_setup() {
    { ldd "$root"/bin/* 2>/dev/null || true; } | awk '/^\t/' | grep -o '/[^ ]*' | sort -u | xargs cp -L --parents -t "$root"
    tar -c -C "$root" . | docker import - "$prefix"
    docker network create --internal "$prefix"
}
docker_create() { docker run -d --name "$prefix-$1" --network "$prefix" -w /demo "$prefix" busybox sleep 3600; }
docker_address() { docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$prefix-$1"; }
docker_exec() { docker exec "$prefix-$1" sh -c "$2"; }
docker_destroy() { docker rm -f "$prefix-$1"; }
docker_teardown() { docker network rm "$prefix"; docker rmi "$prefix"; }

netns_available() { ip netns add "$prefix" && ip netns del "$prefix"; }
netns_setup() { ip netns add "$prefix" && ip -n "$prefix" link add switch up type bridge; }
netns_create() {
    cp -r "$root/demo" "$root/$1"
    ip netns add "$prefix-$1"
    ip -n "$prefix" link add "$1" master switch up type veth peer name eth0 netns "$prefix-$1"
    netns_exec "$1" "ip addr add 10.79.47.${#machines[@]}/24 dev eth0 && ip link set eth0 up && ip link set lo up"
}
netns_address() { ip -n "$prefix-$1" -4 -br addr show eth0 | awk -F '[ /]+' '{print $3}'; }
netns_exec() { (cd "$root/$1" && PATH=$root/bin:$PATH ip netns exec "$prefix-$1" /bin/sh -c "$2"); }
netns_destroy() { ip netns pids "$prefix-$1" | xargs -r kill -KILL || true; ip netns del "$prefix-$1"; }
netns_teardown() { ip netns del "$prefix"; }

# ---- The demo

on() { "${backend}_exec" "$@"; }
create() { machines+=("$1"); "${backend}_create" "$1" >/dev/null; }
start_web_server() {
    create "$1"
    on "$1" "echo $1 >index.html; busybox httpd -f -p 8080 >/dev/null 2>&1 & echo \$! >httpd.pid"
    on "$1" "serf agent -node=$1 -config-file=web.json -encrypt-file=key -retry-join=$("${backend}_address" lb) -retry-interval=1s >log 2>&1 &"
}
# Waits until twelve requests in a row succeed, and reach exactly these servers.
expect() {
    local start=$SECONDS responses
    local requests='for n in $(busybox seq 12); do busybox wget -Y off -qO- 127.0.0.1 2>&1 || break; done'
    until responses=$(on lb "$requests") && [ "$(sort -u <<<"$responses" | paste -sd ' ')" = "$*" ]; do
        ((SECONDS - start < 60)) || fail 1 "the proxy does not use $*: $responses"$'\n'"$(on lb 'cat log')"
        sleep 0.2
    done
    echo "  After $((SECONDS - start)) s, requests go to: $(paste -sd ' ' <<<"$responses")"
    echo "  serf services web:"
    on lb 'serf services web' | sed 's/^/    /'
    echo "  haproxy.cfg:"
    on lb 'cat haproxy.cfg' | grep '^ *server'
    echo
}
clean_up() {
    set +e
    for machine in "${machines[@]}"; do "${backend}_destroy" "$machine"; done
    "${backend}_teardown"
    rm -rf "$root"
} >/dev/null 2>&1

for backend in "${backends[@]}" ''; do
    [ -n "$backend" ] || fail 77 "not available on this machine: ${backends[*]}"
    if "${backend}_available" >/dev/null 2>&1; then break; fi
done
root=$(mktemp -d)
trap clean_up EXIT
mkdir "$root/bin" "$root/demo"
cp "$program" "$root/bin/serf"
cp "$(command -v haproxy)" "$(command -v busybox)" "$root/bin"
for command in sh cat; do ln -s busybox "$root/bin/$command"; done
cp "$here"/{web.json,lb.json,haproxy.cfg.j2} "$root/demo"
(umask 077; "$program" keygen >"$root/demo/key")
"${backend}_setup" >/dev/null

echo "[1/5] Start a load balancer and three web servers ($backend)"
create lb
on lb 'serf agent -node=lb -config-file=lb.json -encrypt-file=key >log 2>&1 &'
for server in web-1 web-2 web-3; do start_web_server "$server"; done
expect web-1 web-2 web-3

echo "[2/5] Remove the machine web-1 without warning"
"${backend}_destroy" web-1 >/dev/null
expect web-2 web-3

echo "[3/5] Stop the service on web-2, so that its check fails"
on web-2 'kill $(cat httpd.pid)'
expect web-3

echo "[4/5] Add web-4"
start_web_server web-4
expect web-3 web-4

echo "[5/5] Drain the service on web-3"
on web-3 'serf drain -service=web on' >/dev/null
expect web-4
echo "The proxy has followed all changes."
