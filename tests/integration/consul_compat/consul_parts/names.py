"""Free names, IDs and addresses, and their records in DNS."""

from urllib.parse import quote

from consul_script import Difference, Record, Script, replace
from harness import run

ADDRESSES = {
    "url": "https://example.test/a?b",
    "endpoint": "10.0.0.9:80",
    "alias": "n2.node.consul",
    "own": "own.service.consul",
    "dangling": "none.node.consul",
    "outside": "db.example.test",
    "mapped": "::ffff:10.0.5.6",
}


def free_texts(s: Script) -> None:
    for name, id in ("a/b: #c", "web@[::1]:80/x"), ("_ü.{{ 1 }}", "-a b?%"), ("n" * 496, "i" * 496):
        s.register({"Name": name, "ID": id, "Port": 1, "Tags": ["", "a\nb"], "Meta": {"text": "a\nb"}, "Check": {"TTL": "10m"}}, s.second)
        s.put(f"agent/check/pass/service:{quote(id)}", agent=s.second)
        s.put(f"agent/service/maintenance/{quote(id)}?enable=true&reason=test", agent=s.second)
        s.settle()
        s.send("GET", f"agent/service/{quote(id)}", agent=s.second)
        s.get(f"health/service/{quote(name)}", "catalog/services")
        s.put(f"agent/service/deregister/{quote(id)}", agent=s.second)


def addresses(s: Script) -> None:
    for name, address in ADDRESSES.items():
        s.register({"Name": name, "Port": 1, "Address": address})
    s.register({"Name": "dual", "Port": 1, "Address": "10.0.0.7", "TaggedAddresses": {"lan_ipv6": {"Address": "fd00::7", "Port": 1}}})
    for name, id, port in ("portless", "", 0), ("twice", "first", 1), ("twice", "second", 1), ("_a/b:c", "", 1):
        s.register({"Name": name, "ID": id, "Port": port})
    s.settle()

    s.get("catalog/service/url", "catalog/service/endpoint")
    for name in *ADDRESSES, "dual", "portless", "twice", "_a/b:c":
        s.dig(f"{name}.service.consul A", f"{name}.service.consul SRV")
    s.dig("dual.service.consul AAAA", "-x 10.0.0.7", "_outside._tcp.service.consul SRV")
    s.dig("_alias._tcp.service.consul A", "alias.service.consul A +norecurse")


def zone(s: Script) -> None:
    s.dig("twice.service.other.consul A", "n1.node.other.consul A", "twice.service.dc1.dc.consul A", "n1.node.dc1.dc.consul A")
    s.note("the names in the SOA record", run(f"dig +short -p 8600 @{s.first.host} consul SOA").split()[:2])


def limits(s: Script) -> None:
    s.register({"Name": "two\nlines", "ID": "\x1b[2J", "Check": {"TTL": "10m"}})
    s.settle()
    s.get("catalog/services", "agent/checks")
    s.put("agent/service/deregister/%1B%5B2J")
    s.register({"Name": "too-long", "ID": "i" * 497})


def data(record: Record) -> list[str]:
    return [line.split()[-1] for line in record.get("ANSWER", [])]


def long_names(request: str, consul: Record, ours: Record) -> None:
    """A name and an ID have at most 496 bytes."""
    if "too-long" in request:
        assert ours["status"] == 400 and "496" in ours["body"], ours
        replace(consul, ours)


def control_characters(request: str, consul: Record, ours: Record) -> None:
    """A path may have escaped control characters. Consul registers such an ID, but rejects each path with it."""
    if "%1B" in request:
        assert ours["status"] == 200, ours
        replace(consul, ours)


def addresses_that_are_no_names(request: str, consul: Record, ours: Record) -> None:
    """An instance with a URL or HOST:PORT as its address is absent from DNS. Consul publishes the text as a name."""
    if request.startswith(("DNS url.", "DNS endpoint.")):
        assert ours["code"] == ["NXDOMAIN"], ours
        replace(consul, ours)


def fewer_aliases(request: str, consul: Record, ours: Record) -> None:
    """There is no CNAME at `_NAME._tcp`, for a query without recursion, or to an own name without addresses."""
    if request.startswith("DNS _alias.") or "+norecurse" in request or request == "DNS dangling.service.consul A":
        assert data(ours) == ([] if "dangling" in request else ["10.0.0.2"]), ours
        replace(consul, ours)


def target_with_two_addresses(request: str, consul: Record, ours: Record) -> None:
    """The SRV target of an instance with `lan_ipv6` has the family of its `Address`. Consul 1.7.3 takes IPv6."""
    if request == "DNS dual.service.consul SRV":
        assert data(ours) == ["0a000007.addr.dc1.consul."], ours
        replace(consul, ours)


def reverse_names(request: str, consul: Record, ours: Record) -> None:
    """PTR records have names in `dns_domain`."""
    if request.startswith("DNS -x"):
        consul["ANSWER"] = [line.replace("dc1.consul", "serf") for line in consul["ANSWER"]]


def failure_has_no_authority(request: str, consul: Record, ours: Record) -> None:
    """SERVFAIL lacks the flag AA."""
    if consul.get("code") == ["SERVFAIL"]:
        consul["authoritative"] = False


def labelled_datacenter(request: str, consul: Record, ours: Record) -> None:
    """`DATACENTER.dc.consul` resolves, as in later versions of Consul."""
    if ".dc.consul" in request:
        assert data(ours) == ["10.0.0.1"], ours
        replace(consul, ours)


PARTS = [free_texts, addresses, zone, limits]
DIFFERENCES = [Difference.of(erase) for erase in [long_names, addresses_that_are_no_names, fewer_aliases, target_with_two_addresses,
                                                  reverse_names, failure_has_no_authority, labelled_datacenter, control_characters]]
