"""Records the answers of an agent to a script of requests, and compares two such records."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from harness import run, until
from testbed.consul_cluster import Answer, ConsulApiAgent

INDEXES = ["CreateIndex", "ModifyIndex"]
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
Record = dict[str, Any]


def objects(value: Any) -> Iterator[Record]:
    """All objects in a document."""
    if isinstance(value, dict):
        yield value
    if isinstance(value, dict | list):
        for child in list(value.values() if isinstance(value, dict) else value):
            yield from objects(child)


def replace(record: Record, other: Record) -> None:
    record.clear()
    record.update(other)


@dataclass
class Difference:
    """`erase` removes the difference from Consul's record and from ours. It may assert what we answer instead."""

    reason: str
    erase: Callable[[str, Record, Record], None]

    @classmethod
    def of(cls, erase: Callable[[str, Record, Record], None]) -> "Difference":
        return cls(erase.__doc__ or "", erase)


class Script:
    """Sends requests to the first agent, and records the answers."""

    def __init__(self, agents: list[ConsulApiAgent]) -> None:
        self.agents = agents
        self.first, self.second = agents[:2]
        self.records: list[tuple[str, Record]] = []

    def send(self, method: str, path: str, body: object = None, agent: ConsulApiAgent | None = None) -> Answer:
        answer = (agent or self.first).send(method, path, body)
        shown = "" if body is None else f" {str(body)[:200]}"
        self.records.append((f"{method} {re.sub(r'index=[0-9]+', 'index=N', path)}{shown}", record_of(answer)))
        return answer

    def get(self, *paths: str) -> None:
        for path in paths:
            self.send("GET", path)

    def put(self, path: str, body: object = None, agent: ConsulApiAgent | None = None) -> None:
        self.send("PUT", path, body, agent)

    def register(self, service: object, agent: ConsulApiAgent | None = None) -> None:
        self.put("agent/service/register", service, agent)

    def note(self, fact: str, value: object) -> None:
        self.records.append((fact, {"value": value}))

    def dig(self, *questions: str) -> None:
        for question in questions:
            text = run(f"dig +tcp +time=10 +noall +comments +answer +authority +additional -p 8600 @{self.first.host} {question}")
            record: Record = {"code": re.findall(r"status: (\w+)", text), "authoritative": " aa" in text}
            for section, lines in re.findall(r";; (\w+) SECTION:\n((?:.+\n)+)", text):
                # The data of an SOA record has a clock as its serial number.
                record[section] = sorted(re.sub(r"SOA .*", "SOA", " ".join(line.split())) for line in lines.splitlines())
            self.records.append((f"DNS {question}", record))

    def settle(self, **statuses: str) -> None:
        """Waits for these statuses of services on the first node, and until its catalog has all local state of both agents."""
        for service, status in statuses.items():
            until(f"the check of {service}", lambda it=service: self.first.get("agent/checks")[f"service:{it}"]["Status"], status)
        for agent in self.agents:
            until(f"the catalog entries of {agent.label}", lambda it=agent: self.missing_in_catalog(it), set())

    def missing_in_catalog(self, agent: ConsulApiAgent) -> set[tuple[object, ...]]:
        def summary(services: Record, checks: list[Record]) -> set[tuple[object, ...]]:
            entries = {(id, it["Port"], *(it["Tags"] or [])) for id, it in services.items() if id != "consul"}
            return entries | {(it["CheckID"], it["Status"]) for it in checks if it["CheckID"] != "serfHealth"}

        local = summary(agent.get("agent/services"), agent.get("agent/checks").values())
        return local ^ summary(self.first.get(f"catalog/node/{agent.name}")["Services"], self.first.get(f"health/node/{agent.name}"))

    def index(self, path: str) -> int:
        return self.first.send("GET", path).index


def record_of(answer: Answer) -> Record:
    """The answer without the values of indexes and node IDs."""
    is_json = answer.headers.get_content_type() == "application/json" and answer.text
    body = json.loads(answer.text) if is_json else answer.text
    for each in objects(body):
        each.update({name: type(each[name]).__name__ for name in INDEXES if name in each})
        each.update({name: "a UUID" for name in ["ID", "NodeID"] if UUID.fullmatch(str(each.get(name)))})
        each.update({name: "a hash" for name in ["ContentHash"] if name in each})

    # Consul takes these lists from hash tables.
    if isinstance(body, list) and all(isinstance(each, dict) and "Addr" in each for each in body):
        body.sort(key=lambda member: member["Name"])
    if isinstance(body, dict) and all(isinstance(tags, list) for tags in body.values()):
        body = {name: sorted(tags) for name, tags in body.items()}

    record = {"status": answer.status, "body": body}
    if answer.status in (200, 404):
        record["index"] = "X-Consul-Index" in answer.headers and answer.index > 0
        record["leader"] = answer.headers["X-Consul-KnownLeader"]
        record["contact"] = "X-Consul-LastContact" in answer.headers
    return record


def unequal(consul: Any, ours: Any, path: str = "") -> Iterator[str]:
    """The places at which two documents differ."""
    if isinstance(consul, dict) and isinstance(ours, dict):
        for key in consul | ours:
            yield from unequal(consul.get(key, "(absent)"), ours.get(key, "(absent)"), f"{path}.{key}")
    elif isinstance(consul, list) and isinstance(ours, list) and len(consul) == len(ours):
        for position, pair in enumerate(zip(consul, ours)):
            yield from unequal(*pair, f"{path}[{position}]")
    elif json.dumps(consul) != json.dumps(ours):
        yield f"{path}: Consul {json.dumps(consul)[:300]}, Serfdom {json.dumps(ours)[:300]}"


def compare(reference: list[tuple[str, Record]], subject: list[tuple[str, Record]], differences: list[Difference],
            common: Sequence[Difference] = ()) -> None:
    """Each of `differences` must occur. Those in `common` need not."""
    faults = []
    unused = {each.reason for each in differences}
    for (request, consul), (_, ours) in zip(reference, subject, strict=True):
        for each in [*differences, *common]:
            before = set(unequal(consul, ours))
            each.erase(request, consul, ours)
            if before - set(unequal(consul, ours)):
                unused.discard(each.reason)
        faults += [f"{request}\n    {place}" for place in unequal(consul, ours)]

    assert not faults, "the answers differ:\n" + "\n".join(faults)
    assert not unused, f"these differences do not occur; remove them: {unused}"
    print(f"ok: {len(reference)} answers are equal, apart from these differences:", *(each.reason for each in differences), sep="\n- ")
