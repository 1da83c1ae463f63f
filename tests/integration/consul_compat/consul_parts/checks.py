"""What the attempts of checks send, and their results. check_kinds.py has the keys that Consul 1.7.3 lacks."""

import os
from urllib.parse import urlencode

from consul_script import Difference, Record, Script, replace
from harness import until
from testbed.check_servers import GrpcServer, ScriptedServer, make_certificate

PLAIN = "http://127.0.0.1:19100"
SECURE = "https://localhost:19101"
SEEN: dict[str, object] = {}

# The agents read the system's roots, so these must exist before they start.
make_certificate("trusted")
make_certificate("rsa", "rsa:2048")
make_certificate("p521", "ec -pkeyopt ec_paramgen_curve:P-521")
os.environ["SSL_CERT_FILE"] = os.path.abspath("trusted.pem")

SERVERS = [
    ScriptedServer(19100, SEEN),
    ScriptedServer(19101, SEEN, "trusted"),
    ScriptedServer(19102, SEEN, "rsa"),
    ScriptedServer(19103, SEEN, "p521", "ECDHE+AESGCM"),
    ScriptedServer(19104, SEEN, "rsa", "ECDHE-RSA-AES128-SHA"),
    ScriptedServer(19105, SEEN, "rsa", "AES128-GCM-SHA256"),
    GrpcServer(19110),
    GrpcServer(19111, "trusted"),
    GrpcServer(19112, has_health=False),
]


def no_compression(request: str, consul: Record, ours: Record) -> None:
    """A check does not ask for gzip, because it discards the body."""
    if request.startswith("the request of") and consul["value"]:
        consul["value"].pop("Accept-Encoding", None)


def marked_request(request: str, consul: Record, ours: Record) -> None:
    """A check sends the header `Serf-Check`, so that it cannot use the agent's rights on the agent's own API."""
    if request.startswith("the request of") and consul["value"]:
        consul["value"]["Serf-Check"] = ["1"]


def empty_host(request: str, consul: Record, ours: Record) -> None:
    """For a URL without a host, the header `Host` names localhost. Consul sends only the port."""
    if request == "the request of no-host":
        consul["value"]["Host"] = ["localhost:19100"]


def rare_tls(request: str, consul: Record, ours: Record) -> None:
    """TLS 1.2 with CBC or with the key exchange of RSA fails."""
    if " of rare-tls-" in request and ours["value"] in (None, ["http", "critical"]):
        replace(consul, ours)


def unsendable_request(request: str, consul: Record, ours: Record) -> None:
    """A control character in a URL, an invalid method and an invalid header get 400. In Consul the check is critical."""
    if "unsendable" in request and ours["status"] == 400:
        replace(consul, ours)


def newer_keys(request: str, consul: Record, ours: Record) -> None:
    """Keys of later versions are accepted. Consul 1.7.3 answers 400."""
    if "'newer'" in request:
        assert ours["status"] == 200, ours
        replace(consul, ours)


def attempt(s: Script, checks: dict[str, Record]) -> None:
    """Records the result of each check, and the request that has reached its final server."""
    SEEN.clear()
    for name, check in checks.items():
        header = {"X-Case": [name], **check.get("Header", {})}
        s.register({"Name": name, "Check": {"Interval": "1s", "Status": "warning", **check, "Header": header}})

    until("the results", lambda: [id for id, it in s.first.get("agent/checks").items() if it["Status"] == "warning"], [])
    results = s.first.get("agent/checks")
    for name in checks:
        s.note(f"the result of {name}", [results[f"service:{name}"][key] for key in ("Type", "Status")])
        s.note(f"the request of {name}", SEEN.get(name))
        s.first.put(f"agent/service/deregister/{name}")


def url(origin: str = PLAIN, **query: object) -> str:
    return f"{origin}/a/b?{urlencode(query)}"


def urls(s: Script) -> None:
    paths = ["", "?a=b", "/a b", "/a/../b/./", "//a", "/ü", "/a%2Fb(c)", "/a%2Fb (c)", '/{a}|"b"', "/a?b={c}#d", "/a?", "/a[0]"]
    invalid = ["ftp://127.0.0.1:19100", "http://127.0.0.1:0", "http://127.0.0.1:99999", "http://127.0.0.1:PORT", "/health", "http://"]
    attempt(s, {
        **{f"path-{n}": {"HTTP": PLAIN + path} for n, path in enumerate(paths)},
        **{f"invalid-{n}": {"HTTP": text} for n, text in enumerate(invalid)},
        "no-host": {"HTTP": "http://:19100/health"},
        "user": {"HTTP": "HTTP://a%20b:c@d@127.0.0.1:19100"},
        "head": {"HTTP": PLAIN, "Method": "HEAD"},
        "headers": {"HTTP": PLAIN, "Header": {"Host": ["a.test", "b.test"], "User-Agent": [""], "Accept": ["a/b", "c/d"]}},
        "http-and-tcp": {"HTTP": PLAIN, "TCP": "127.0.0.1:9"},
        "tcp-no-host": {"TCP": ":19100", "SuccessBeforePassing": -1, "Shell": "/bin/sh", "OutputMaxSize": 100},
        "tcp-no-port": {"TCP": "127.0.0.1"},
    })


def redirects(s: Script) -> None:
    headers = {"Header": {"Host": ["a.test"], "Authorization": ["Bearer a"], "Cookie": ["a=b"], "X-Key": ["c"]}}
    locations = ["/c/", "c", "../../c d", "?c", f"{PLAIN}/c/../d", "//127.0.0.2:19100", "http://127.0.0.2:19100", SECURE, "ftp://127.0.0.1"]
    attempt(s, {
        **{f"{method}-{status}": {"HTTP": url(to="/c", status=status), "Method": method, "Body": body}
           for method, body in [("PUT", "text"), ("HEAD", "")] for status in (300, 301, 302, 303, 304, 307, 308)},
        **{f"location-{n}": {"HTTP": url(to=to), **headers} for n, to in enumerate(locations)},
        **{f"user-{n}": {"HTTP": url("http://a:b@127.0.0.1:19100", to=to)} for n, to in enumerate(["/c", PLAIN])},
        **{f"hops-{n}": {"HTTP": url(hops=n)} for n in (9, 10)},
        "loop": {"HTTP": url(to="#again")},
        "no-location": {"HTTP": url(raw="HTTP/1.1 302 Found\r\n\r\n")},
        "to-closed-port": {"HTTP": url(to="http://127.0.0.1:9")},
        "endless-body": {"HTTP": url(to="/c", forever="x")},
        "from-tls": {"HTTP": url(SECURE, to=PLAIN)},
        "to-untrusted": {"HTTP": url(to="https://localhost:19102")},
        "to-unverified": {"HTTP": url(to="https://localhost:19102"), "TLSSkipVerify": True},
    })


def responses_and_tls(s: Script) -> None:
    ok = "HTTP/1.1 200 OK\r\n"
    texts = [ok, ok + "Content-", "HTTP/1.1 200OK\r\n\r\n", "HTTP/1.0 200\n\n", "http/1.1 200 OK\r\n\r\n", f"\r\n{ok}\r\n",
             ok + "text\r\n\r\n", ok + "A: b\r\n c\r\n\r\n", ok + "Content-Length: x\r\n\r\n", ok + "Content-Length: 9\r\n\r\nshort",
             f"HTTP/1.1 103 Early Hints\r\n\r\n{ok}\r\n"]
    attempt(s, {
        **{f"response-{n}": {"HTTP": url(raw=text)} for n, text in enumerate(texts)},
        "endless-header": {"HTTP": url(raw=ok + "A: ", forever="x" * 50)},
        "self-signed-root": {"HTTP": SECURE},
        "other-name": {"HTTP": "https://127.0.0.1:19101"},
        "p521": {"HTTP": "https://localhost:19103", "TLSSkipVerify": True},
        **{f"rare-tls-{port}": {"HTTP": f"https://localhost:{port}", "TLSSkipVerify": True} for port in (19104, 19105)},
    })


def grpc_calls(s: Script) -> None:
    services = ["", "/", "/up", "/up/", "/a/b", "/down", "/unsure", "/missing"]
    attempt(s, {
        **{f"grpc-{n}": {"GRPC": f"127.0.0.1:19110{service}"} for n, service in enumerate(services)},
        **{f"grpc-port-{port}": {"GRPC": f":{port}"} for port in (9, 19100, 19110, 19111, 19112)},
        "grpc-tls": {"GRPC": "localhost:19111/up", "GRPCUseTLS": True},
        "grpc-other-name": {"GRPC": "127.0.0.1:19111", "GRPCUseTLS": True},
        "grpc-unverified": {"GRPC": "127.0.0.1:19111", "GRPCUseTLS": True, "TLSSkipVerify": True},
        "grpc-no-tls": {"GRPC": "localhost:19110", "GRPCUseTLS": True},
    })


def definitions(s: Script) -> None:
    for check in [{"GRPC": ":19110"}, {"GRPC": ":19110", "TTL": "1m"}, {"Interval": "1s"}, {"AliasService": "a", "TTL": "1m"},
                  {"AliasService": "a", "TCP": ":9", "Interval": "1s"}, {"TTL": "1m", "OutputMaxSize": -1}, {"TTL": "1ms"}]:
        s.register({"Name": "defined", "Check": check})
    for keys in [{"HTTP": f"{PLAIN}/\r\n"}, {"Method": "A B"}, {"Header": {"A": ["\n"]}}]:
        s.register({"Name": "unsendable", "Check": {"HTTP": PLAIN, "Interval": "1s", **keys}})
    for keys in [{"FailuresBeforeWarning": 1, "FailuresBeforeCritical": 2}, {"TLSServerName": "a"}, {"DisableRedirects": True},
                 {"TCPUseTLS": True}, {"UDP": ":9"}, {"H2PING": ":9"}]:
        s.register({"Name": "newer", "Check": {"TCP": ":9", "Interval": "1s", **keys}})


PARTS = [urls, redirects, responses_and_tls, grpc_calls, definitions]
DIFFERENCES = [Difference.of(each) for each in (no_compression, marked_request, empty_host, rare_tls, unsendable_request, newer_keys)]
