# shellcheck shell=sh
# Stands in for systemctl in test_bad_day.py. It starts and reloads each program as its unit does on Debian.

for unit; do :; done
pid_file=/run/$unit.pid

background() {
    "$@" </dev/null >>"$LOGS/$unit.log" 2>&1 &
}

is_running() {
    [ -s "$pid_file" ]
}

# Like release/debian/serf-render@.service.
render() {
    CHECK='' THEN=true OPTIONS=''
    # shellcheck disable=SC1090
    . "/etc/serf/$1.env"
    while :; do
        # shellcheck disable=SC2086
        serf render -to="$TO" -check="$CHECK" -then="$THEN" $OPTIONS "/etc/serf/$1.j2"
        sleep 2
    done
}

start() {
    case $unit in
        # The test starts the agent when all files are saved.
        serf) ;;
        serf-render@*) background render "${unit#*@}" ;;
        serf-dns) sed -n 's/^ExecStart=//p' /etc/systemd/system/serf-dns.service | sh -e ;;
        haproxy) haproxy -W -D -f /etc/haproxy/haproxy.cfg -p "$pid_file" >>"$LOGS/$unit.log" 2>&1 ;;
        nginx) nginx >>"$LOGS/$unit.log" 2>&1 ;;
        caddy) background caddy run --config /etc/caddy/Caddyfile ;;
        dnsmasq) dnsmasq -u nobody -7 /etc/dnsmasq.d --local-service -x "$pid_file" ;;
        unbound) background unbound -d -p ;;
        named) background named -g -n 1 ;;
        systemd-resolved)
            background "$UNPACKED/lib/systemd/systemd-resolved"
            until resolvectl dns; do sleep 0.1; done ;;
        *) echo "the stand-in for systemctl has no unit $unit" >&2; exit 1 ;;
    esac
}

stop() {
    pid=$(cat "$pid_file")
    children=$(pgrep -d , -P "$pid" || true)
    kill "$pid"
    # Nothing may reap a daemon here, so a zombie counts as gone. Until then it may hold its ports, and so may its children.
    # shellcheck disable=SC2009
    while ps -o stat= -p "$pid${children:+,$children}" | grep -qv ^Z; do sleep 0.1; done
}

case $1 in
    reload)
        # A reload takes a moment, in which requests meet whatever CHECK has done.
        sleep 0.3
        if [ "$unit" = haproxy ]; then signal=USR2; else signal=HUP; fi
        kill -s $signal "$(cat "$pid_file")" ;;
    restart)
        if is_running; then stop; fi
        start ;;
    *) start ;;
esac
