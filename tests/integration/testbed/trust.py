"""What a machine knows about roles, invitations and the gossip key."""

import json

from testbed.cases import expect, names
from testbed.machine import Machine


def records(machine):
    return json.loads(machine.command("trust list -format=json"))


def roles(machine):
    return records(machine)["roles"]


def revoked(machine):
    return set(records(machine)["revoked"])


def invitation_id(machine, name):
    [found] = [it["id"] for it in records(machine)["invitations"] if it["names"] == name]
    return found


def verified(machine):
    members = [member for invitation in records(machine)["invitations"] for member in invitation["members"]]
    return {member["name"] for member in members if member["status"] == "alive"}


def keyring(machine):
    return json.loads(machine.read("keyring"))


def trust_findings(machine):
    report = json.loads(machine.attempt("status -format=json").stdout)
    codes = {finding["code"] for finding in report["doctor"]["findings"]}
    return codes & {"retained-values", "values-incomplete", "values-dropped", "revocation-unfinished", "invitation-excluded", "audit-mode"}


def expect_cluster(machines):
    expect(machines, Machine.readiness, {"ready"})
    expect(machines, verified, names(machines))
