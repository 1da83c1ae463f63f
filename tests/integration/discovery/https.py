#!/usr/bin/env python3
"""Tests HTTPS checks with nginx and Caddy. Each check must agree with curl."""

import json
import re
import sys
from pathlib import Path

from harness import isolate, run, start, until, write

EC = "ec -pkeyopt ec_paramgen_curve:"
# For each port of nginx: the certificate, and further directives.
SERVERS = {
    8001: ("rsa", "ssl_protocols TLSv1.2;"),
    8002: ("rsa", "ssl_protocols TLSv1.3;"),
    8003: ("p384", "ssl_protocols TLSv1.2; ssl_ciphers ECDHE+CHACHA20; ssl_ecdh_curve secp384r1;"),
    8004: ("ed25519", "ssl_protocols TLSv1.3;"),
    8005: ("self", ""),
    8006: ("expired", ""),
    8007: ("version1", ""),
    8008: ("p521", "ssl_protocols TLSv1.3;"),
    8009: ("rsa", "auth_basic x; auth_basic_user_file $DIR/users;"),
    8010: ("expired-self", ""),
    8011: ("other-name", ""),
    8012: ("p521", "ssl_protocols TLSv1.2;"),
    8013: ("rsa", "ssl_protocols TLSv1.2; ssl_prefer_server_ciphers on; ssl_ecdh_curve secp521r1:secp384r1;"),
}
OWN = {"tls_ca_file": "ca.pem"}
SKIP = {"tls_skip_verify": True}
CADDY = {"tls_ca_file": "caddy/pki/authorities/local/root.crt"}
# The URL, further keys, and a part of the result.
CASES = [
    ("https://localhost:8001", {}, "passing"),
    ("https://localhost:8002", {}, "passing"),
    ("https://127.0.0.1:8001/large", OWN, "passing"),
    ("https://localhost:8002/missing", OWN, "HTTP status 404"),
    ("https://localhost:8003", OWN, "passing"),
    ("https://localhost:8004", OWN, "passing"),
    ("https://localhost:8005", {"tls_ca_file": "self.pem"}, "passing"),
    ("https://127.0.0.1:8005", {"tls_ca_file": "self.pem"}, "not valid for name"),
    ("https://localhost:8005", {}, "set 'tls_ca_file'"),
    ("https://localhost:8005", OWN, "set 'tls_ca_file'"),
    ("https://localhost:8005", SKIP, "passing"),
    ("https://localhost:8001", {"tls_ca_file": "self.pem"}, "set 'tls_ca_file'"),
    ("https://localhost:8006", OWN, "expired"),
    ("https://localhost:8006", SKIP, "passing"),
    ("https://localhost:8007", SKIP, "passing"),
    ("https://localhost:8008", SKIP, "passing"),
    ("https://localhost:8012", SKIP, "passing"),
    ("https://localhost:8013", SKIP, "passing"),
    ("https://admin:p%40ss@localhost:8009", OWN, "passing"),
    ("https://admin:wrong@localhost:8009", OWN, "HTTP status 401"),
    ("https://localhost:8010", {"tls_ca_file": "expired-self.pem"}, "expired"),
    ("https://localhost:8011", OWN, "not valid for name"),
    ("https://localhost:8000", SKIP, "write http://"),
    ("http://localhost:8001", {}, "HTTP status 400"),
    ("https://127.0.0.1:8443", CADDY | {"server_name": "web.test"}, "passing"),
    ("https://127.0.0.1:8443/down", CADDY | {"server_name": "web.test"}, "HTTP status 503"),
    ("https://127.0.0.1:8443", SKIP, "set 'server_name'"),
]


def certificate(name, key, options, clock=""):
    run(f"{clock} openssl req -x509 -nodes -days 1 -newkey {key} -keyout {name}.key -out {name}.pem {options}")


def make_certificates():
    past = "faketime '1 year ago'"
    issued = "-CA ca.pem -CAkey ca.key -subj /CN=localhost -addext basicConstraints=CA:FALSE -addext subjectAltName="
    local = issued + "DNS:localhost,IP:127.0.0.1"
    certificate("ca", EC + "P-256", "-subj /CN=authority")
    for name, key in [("rsa", "rsa:2048"), ("p384", EC + "P-384"), ("p521", EC + "P-521"), ("ed25519", "ed25519")]:
        certificate(name, key, local)
    certificate("expired", EC + "P-256", local, past)
    certificate("other-name", EC + "P-256", issued + "DNS:other.test")
    certificate("self", EC + "P-256", "-subj /O=Test/CN=localhost")
    certificate("expired-self", EC + "P-256", "-subj /CN=localhost", past)
    run(f"openssl req -nodes -newkey {EC}P-256 -keyout version1.key -subj /CN=localhost"
        " | openssl x509 -req -CA ca.pem -CAkey ca.key -out version1.pem")


def start_servers():
    write("www/index.html", "ok")
    write("www/large", "x" * 8_000_000)
    write("users", "admin:{PLAIN}p@ss\n")
    servers = "".join(
        f"server {{ listen 127.0.0.1:{port} ssl; ssl_certificate {name}.pem; ssl_certificate_key {name}.key; {more} }}\n"
        for port, (name, more) in SERVERS.items())
    write("nginx.conf", f"""daemon off; pid nginx.pid; error_log errors info; events {{}}
        http {{ access_log off; root www; server {{ listen 127.0.0.1:8000; }} {servers} }}""".replace("$DIR", str(Path.cwd())))
    start("nginx", "nginx -e stderr -p $PWD -c nginx.conf")

    write("Caddyfile", "{\nadmin off\nskip_install_trust\nauto_https disable_redirects\n}\n"
                       "web.test:8443 {\ntls internal\nrespond /down 503\nrespond ok\n}\n")
    start("caddy", "env XDG_DATA_HOME=$PWD XDG_CONFIG_HOME=$PWD caddy run")
    until("nginx answers", lambda: curl_passes("https://localhost:8001", SKIP))
    until("Caddy answers", lambda: curl_passes("https://127.0.0.1:8443", CADDY | {"server_name": "web.test"}))


def curl_passes(url, keys):
    flags = "--insecure" if "tls_skip_verify" in keys else ""
    if "tls_ca_file" in keys:
        flags = f"--capath www --cacert {keys['tls_ca_file']}"
    if "server_name" in keys:
        flags += " --connect-to ::127.0.0.1:"
        url = url.replace("127.0.0.1", keys["server_name"])
    return run(f"curl --noproxy '*' -fs -o body {flags} {url}; echo $?") == "0\n"


def first_results(serf, name, cases, variables=""):
    checks = [{"name": f"c{n}", "http": url, "timeout": "50s", **keys} for n, (url, keys, _) in enumerate(cases)]
    write(f"{name}.json", json.dumps({"checks": checks}))
    agent = start(name, f"env -u SSL_CERT_FILE -u SSL_CERT_DIR {variables} {serf} agent -bind=127.0.0.1 -config-file={name}.json")

    def results():
        assert agent.poll() is None, "the agent has ended"
        return dict(re.findall(r"check 'c(\d+)' is (.*)\n", Path(f"{name}.log").read_text()))

    until("all checks have results", lambda: len(results()), len(cases))
    found = results()
    agent.kill()
    agent.wait()
    return [found[str(n)] for n in range(len(cases))]


def test(serf):
    make_certificates()
    start_servers()

    run("mount -t tmpfs none /etc/ssl/certs")
    [result] = first_results(serf, "without-roots", CASES[:1])
    assert "this system has no root certificates" in result, result

    Path("saved.pem").write_text(Path("ca.pem").read_text(), encoding="utf-8-sig")
    assert first_results(serf, "byte-order-mark", CASES[:1], "SSL_CERT_FILE=saved.pem") == ["passing"]

    run("cp ca.pem /etc/ssl/certs/ca-certificates.crt")
    for (url, keys, wanted), result in zip(CASES, first_results(serf, "agent", CASES)):
        print(f"{url} {keys}: {result}")
        assert wanted in result
        assert curl_passes(url, keys or {"tls_ca_file": "ca.pem"}) == (result == "passing")
    assert not re.search(b"prematurely|Broken pipe", Path("errors").read_bytes())


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["caddy", "curl", "faketime", "ip", "nginx", "openssl"]))
