"""One real agent among simulated members."""

import json
import sys
from pathlib import Path

from .agents import CLEANUP, PageAgent

sys.path.append(str(Path(__file__).resolve().parents[4] / "benches"))
from simulated_cluster import SimulatedCluster
from wire import gossip

# The share of each role, in percent.
ROLES = {"web": 24, "api": 16, "worker": 20, "cache": 8, "search": 8, "db": 4, "queue": 4, "images": 8, "auth": 4, "mail": 4}


class Member:
    """It has three services: its role, `metrics` and `logs`."""

    def __init__(self, role, index, number):
        self.role = role
        self.name = f"{role}-{index}"
        self.ip = f"127.100.{number // 250}.{number % 250 + 1}"
        self.version = 1
        self.error = None
        self.own_tags = {"role": role, "zone": "abc"[number % 3], "rack": f"r{number // 20}"}

    def tags(self):
        return self.own_tags

    def state(self):
        services = {}
        for name, port in {self.role: 8080, "metrics": 9100, "logs": 5140}.items():
            failure = {"failing": True, "error": self.error} if self.error and name == self.role else {}
            service = {"id": name, "name": name, "port": port, "weight": 1, "tags": ["v2"], "meta": {},
                       "checks": [{"name": "http", **failure}]}
            services[f"serfdom:service:{name}"] = json.dumps(service)
        return services


class LargeCluster:
    """`size` includes the agent, and is a multiple of 100."""

    def __init__(self, size):
        places = [(role, index + 1) for role, share in ROLES.items() for index in range(size * share // 100)]
        members = [Member(role, index, number) for number, (role, index) in enumerate(places[:-1])]
        self.members = {member.name: member for member in members}
        self.simulation = SimulatedCluster(members)
        CLEANUP.callback(self.simulation.close)
        seed = f"{self.simulation.seed.ip}:{self.simulation.port}"
        self.agent = PageAgent("lb-1", retry_join=[seed], profile="lan", gossip={}, tags={"role": "lb", "zone": "a", "rack": "r0"})

    def answer(self):
        """Until this call, the join of the agent waits."""
        self.simulation.serve((self.agent.ip, 7946))

    def fail(self, name):
        self.simulation.send(gossip.dead(name, self.members[name].version, self.simulation.seed.name))

    def fail_check(self, name, error):
        member = self.members[name]
        member.error = error
        member.version += 1
        self.simulation.send(self.simulation.gossip_state(member))

    def drain(self, name):
        member = self.members[name]
        member.own_tags["drained"] = "true"
        member.version += 1
        self.simulation.send(self.simulation.gossip_tags(member))
