"""Follows the advice of `serf status` word for word. No confirmed value is lost, no deleted key is back, and no revoked machine is in."""

import json
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import until, write
from testbed.agents import await_members
from testbed.cases import expect, expect_words, failed_members, names
from testbed.machine import Machine
from testbed.trust import expect_cluster, keyring, revoked, verified

pytestmark = pytest.mark.security

ROOT = Path(__file__).resolve().parents[3]
SETTINGS = {"templates": [], "reconnect_interval": "1s", "retry_interval": "1s", "stale_after": "1s"}
RISKY_COMMAND = re.compile(r"`serf (kv (merge|discard|accept|forget|import|put)|trust (collect|adopt|role)|revoke|keys)\b")
NOT_FOLLOWED = {
    "keys-locked": "It only says to repeat the command that was interrupted, which the operator has chosen before.",
    "many-deletions": "It takes 125,000 deletions that the cluster can't forget, and its text states the risk of `kv forget`.",
    "refused": "It prints no complete command, because only the operator knows whether the sender is to be trusted.",
}


def establish(cluster, count, has_roles=True, **settings):
    """Returns machines that have the keys `kept` and `deleted`. With roles, one more machine is off, and waits in `cluster.gone`."""
    cluster.has_roles = has_roles
    cluster.settings |= SETTINGS | settings
    cluster.create(count + 1 if has_roles else count)
    if has_roles:
        expect_cluster(cluster.machines)
    for key in ("kept", "deleted"):
        cluster.admin.command(f"kv put -copies={len(cluster.machines)} {key} 1")

    if has_roles:
        cluster.gone.append(cluster.machines.pop())
        cluster.stop(cluster.gone, signal.SIGINT)
    return list(cluster.machines)


def delete_and_revoke(cluster):
    """The stolen machine misses both, so it returns with the deleted key and believes in its invitation."""
    cluster.admin.command(f"kv delete -copies={len(cluster.running)} deleted")
    cluster.admin.command(f"revoke {cluster.gone[0]}")
    cluster.start(cluster.gone[:1])


def lose(cluster, machine):
    """Its address refuses connections, because each join of the stolen machine would wait ten seconds for a silent one."""
    cluster.destroy([machine])
    cluster.network.set_power([machine.host], is_on=True)


def problems(machine, code):
    report = json.loads(machine.attempt("status -format=json").stdout)
    found = report["problem_list"] + report.get("doctor", {}).get("findings", [])
    return [it for it in found if it["code"] == code]


def advice(machine, code, about=None):
    """Waits for a problem of the machine, or of the member `about`. Returns its text and its remedy."""
    found = []

    def is_reported():
        found.extend(it for it in problems(machine, code) if it["node"] == (about or machine).name)
        return bool(found)

    until(f"`{code}` on {machine}", is_reported, interval=0.5)
    return f"{found[0]['problem']} {found[0]['remedy']}"


def commands(text):
    return re.findall(r"`serf (.+?)`", text)


def follow(machine, text, verb, arguments="", **placeholders):
    """Runs the one command of the text that begins with this verb."""
    [command] = {it for it in commands(text) if it.startswith(verb)}
    words = [str(placeholders.get(word, word)) for word in command.split()]
    return machine.command(" ".join([*words, arguments]))


def expect_end(machines, *codes):
    for machine in machines:
        for code in codes:
            until(f"the end of `{code}` on {machine}", lambda it=machine, code=code: problems(it, code), [], interval=0.5)


def expect_safe(cluster, *codes, added=()):
    """The problems have ended, the values are the confirmed ones, and the stolen machine can't return."""
    members = cluster.running
    expect_end(members, *codes)

    if cluster.has_roles:
        stolen = cluster.gone[0]
        stolen.attempt("kv put intruder 1")
        for member in members:
            assert stolen.attempt(f"join {member.ip}").returncode == 1, f"{stolen} has joined {member}"
            assert not set(keyring(stolen)) & set(keyring(member))
        stolen.assert_no_exit()
        expect(members, verified, names(members))

    expect(members, Machine.values, {"kept=1", *added})


# Two clusters meet. With invitations, their values would merge by themselves.


def foreign_members(machine):
    return set(json.loads(machine.attempt("kv status -format=json").stdout)["foreign"])


def meet_new_cluster(cluster, holders):
    """Two new machines have found only each other. Their image sets a key that the old cluster then deletes."""
    old = establish(cluster, 2, has_roles=False)
    new = [cluster.add() for _ in range(2)]
    cluster.join_lists |= {machine: [it.ip for it in new] for machine in new}
    cluster.start(new)
    await_members(new)
    for key in ("deleted", "new"):
        new[0].command(f"kv put -copies=2 {key} 2")
    old[0].command("kv delete -copies=2 deleted")

    for machine in cluster.machines:
        until(f"the cluster ID of {machine}", lambda it=machine: "none yet" not in it.command("kv status"))
    cluster.stop(old[holders:], signal.SIGINT)
    old[0].command(f"join {new[0].ip}")
    # A side may only discard its values once it knows how many members have the others.
    expect(old[:holders], foreign_members, names(new))
    expect(new, foreign_members, names(old[:holders]))
    return old[0], new


@pytest.mark.parametrize("holders", [1, 2])
def test_merge_keeps_the_values_of_both_clusters(cluster, holders):
    old, _ = meet_new_cluster(cluster, holders)
    follow(old, advice(old, "foreign-values"), "kv merge")
    expect_safe(cluster, "foreign-values", added=["new=2"])


def test_new_machines_can_give_way_to_the_only_holder_of_the_values(cluster):
    old, new = meet_new_cluster(cluster, holders=1)
    [command] = {it for it in commands(advice(old, "foreign-values")) if "discard" in it}
    expect([new[0]], lambda it: "go back to" in " ".join(it.command("kv status").split()), True)

    refusal = new[0].attempt(command)
    follow(new[0], refusal.stdout + refusal.stderr, "kv discard")
    expect_safe(cluster, "foreign-values")


def test_discard_and_the_rescue_of_a_dropped_value_revive_no_key(cluster):
    old, new = meet_new_cluster(cluster, holders=2)
    follow(new[0], advice(old, "foreign-values"), "kv discard")
    expect_safe(cluster, "foreign-values")

    for machine in new:
        texts = advice(machine, "values-dropped"), advice(machine, "data-dir")
        assert "import" not in machine.attempt("status").stdout + machine.attempt("kv status").stdout

        file = Path(machine.name, re.search(r"\S*dropped-values-\d+\.json", texts[1])[0])
        dropped = {it["key"]: it["value"] for it in json.loads(file.read_text())["values"]}
        for text in texts:
            follow(machine, text, "kv put", f"new {dropped['new']}")
        file.unlink()
    expect_safe(cluster, "values-dropped", "data-dir", added=["new=2"])


def test_first_admin_with_the_seeds_of_all_machines_can_invite_them(cluster):
    cluster.has_roles = True
    cluster.settings |= SETTINGS
    admin, *others = [cluster.add() for _ in range(3)]
    admin.settings["identity"] = json.loads(admin.command(f"trust init -new {admin}"))["identity"]
    cluster.network.set_power([it.host for it in others], is_on=True)
    cluster.start([admin])

    follow(admin, advice(admin, "values-unknown"), "kv accept")
    admin.command("trust role web -service=* -value=*")
    admin.command("kv put kept 1")
    for machine in others:
        machine.settings["identity"] = cluster.invite(machine.name)
    cluster.start(others)

    expect_cluster(cluster.machines)
    expect_end(cluster.machines, "values-unknown")
    expect(cluster.machines, Machine.values, {"kept=1"})


# Members are gone.


@pytest.mark.parametrize("verb", ["kv accept", "force-leave"])
def test_outdated_member_that_stops_waiting_undoes_nothing(cluster, verb):
    n1, n2, outdated = establish(cluster, 3)
    cluster.stop([outdated])
    delete_and_revoke(cluster)
    n1.command("kv put -copies=2 new 2")
    cluster.stop([n1, n2])

    cluster.start([outdated])
    text = advice(outdated, "values-unconfirmed")
    for absent in [n1, n2] if verb == "force-leave" else [None]:
        follow(outdated, text, verb, NAME=absent)
    expect_end([outdated], "values-unconfirmed")

    # It has no problem left whose end would show that it has heard of the revocation.
    cluster.start([n1, n2])
    expect([outdated], keyring, keyring(n1))
    expect_safe(cluster, "values-unconfirmed", added=["new=2"])


def test_removal_of_a_member_that_is_down_keeps_its_values(cluster):
    n1, _, lost = establish(cluster, 3)
    delete_and_revoke(cluster)
    lost.command("kv put -copies=2 new 2")
    lose(cluster, lost)

    follow(n1, advice(n1, "member-down", lost), "force-leave")
    expect_safe(cluster, "member-down", added=["new=2"])


def test_member_that_is_alone_keeps_the_values_of_its_lost_peer(cluster):
    n1, lost = establish(cluster, 2, reconnect_timeout="2s", gossip={"reap_interval": "500ms"})
    delete_and_revoke(cluster)
    lost.command("kv put -copies=2 new 2")
    lose(cluster, lost)

    text = advice(n1, "alone")
    follow(n1, text, "force-leave", NAME=re.search(r"waiting for '?([\w-]+)", text)[1])
    expect_safe(cluster, "alone", added=["new=2"])


def test_copy_of_a_disk_registers_only_its_own_service(cluster):
    n1, original = establish(cluster, 2)
    for name in ("db", "cache"):
        assert original.http("PUT", f"/v1/local/services/{name}", json.dumps({"name": name, "port": 1})).status // 100 == 2
    until("the snapshot", lambda: n1.name in original.read("data/snapshot"))
    copy = cluster.clone(original)
    delete_and_revoke(cluster)
    cluster.start([copy])

    file = Path(copy.name, re.search(r"They are in (\S+)\. ", advice(copy, "copied-data-dir"))[1])
    assert "cache" in file.read_text()
    assert copy.http("PUT", "/v1/local/services/cache", '{"name": "cache", "port": 1}').status // 100 == 2
    file.unlink()

    expect_safe(cluster, "copied-data-dir")
    expect([n1], lambda it: [it.instances("db"), it.instances("cache")], [{original.ip}, {original.ip, copy.ip}])


# Keys and rights.


def test_second_admin_finishes_a_revocation(cluster):
    n1, n2 = establish(cluster, 2)
    successor = cluster.add()
    successor.settings["identity"] = cluster.invite(successor.name, "admin")
    cluster.start([successor])
    expect_cluster(cluster.machines)
    n1.command("kv delete -copies=3 deleted")

    # The new key travels over TCP, so the command cannot end before its agent does.
    cluster.network.drop_tcp([n1.host, n2.host])
    with ThreadPoolExecutor(1) as pool:
        pool.submit(n1.attempt, f"revoke {cluster.gone[0]}")
        until("the revocation", lambda: bool(revoked(successor)), interval=0.02)
        cluster.stop([n1])
    cluster.network.heal()
    cluster.start(cluster.gone)

    expect([successor], failed_members, names([n1]))
    follow(successor, advice(successor, "revocation-unfinished"), "revoke")
    cluster.start([n1])
    expect_safe(cluster, "revocation-unfinished")


def test_revocation_of_an_excluded_group_keeps_the_machine_that_stays(cluster):
    [n1] = establish(cluster, 1)
    staying, excluded = cluster.add("spot"), cluster.add("spot")
    cluster.start([staying, excluded])
    expect_cluster(cluster.machines)
    delete_and_revoke(cluster)
    excluded.command("kv put -copies=3 new 2")
    n1.command(f"keys -rotate -exclude={excluded}")
    cluster.machines.remove(excluded)
    cluster.gone.append(excluded)

    text = advice(n1, "invitation-excluded")
    staying.settings["identity"] = cluster.invite(staying.name)
    cluster.reboot([staying])
    expect_cluster([n1, staying])
    follow(n1, text, "revoke")

    expect_safe(cluster, "invitation-excluded", added=["new=2"])
    assert excluded.attempt(f"join {n1.ip}").returncode == 1


@pytest.mark.parametrize("code", ["retained-values", "values-incomplete"])
def test_adoption_shares_a_retained_value_but_no_deleted_one(cluster, code):
    n1, holder, writer = establish(cluster, 3)
    cluster.cut_off([holder, writer])
    for key in ("new", "deleted"):
        writer.command(f"kv put -copies=2 {key} 2")
    lose(cluster, writer)
    cluster.stop([holder])
    cluster.network.heal()
    expect([n1], failed_members, names([holder, writer]))
    n1.command(f"force-leave {holder}")
    n1.command(f"force-leave {writer}")
    n1.command(f"revoke {writer} -keep-key")
    delete_and_revoke(cluster)
    cluster.start([holder])

    text = advice(holder, "retained-values") if code == "retained-values" else advice(n1, "values-incomplete")
    assert "new" in follow(n1, text, "trust adopt", NODE=holder)
    n1.command(f"trust adopt {holder}")
    expect_safe(cluster, "retained-values", "values-incomplete", added=["new=2"])


def test_adoption_leaves_out_what_the_stolen_machine_has_written(cluster):
    n1, holder = establish(cluster, 2)
    cluster.stop([holder], signal.SIGINT)
    delete_and_revoke(cluster)
    cluster.stop([n1])

    stolen = cluster.gone[0]
    cluster.start([holder])
    until("the join", lambda: stolen.attempt(f"join {holder.ip}").returncode, 0)
    for key in ("kept", "deleted"):
        until("the write", lambda key=key: stolen.attempt(f"kv put -copies=2 {key} evil").returncode, 0)
    cluster.start([n1])

    text = advice(holder, "retained-values")
    assert "write or delete each key" in text
    expect_cluster([n1, holder])
    listed = follow(n1, text, "trust adopt", NODE=holder)
    assert "kept" in listed and "deleted" in listed
    n1.command("kv put -copies=2 kept 1")
    n1.command("kv delete -copies=2 deleted")
    n1.command(f"trust adopt {holder}")
    expect_safe(cluster, "retained-values", "values-incomplete")


def test_collection_signs_the_value_of_a_member_that_had_no_invitation(cluster):
    [n1] = establish(cluster, 1)
    delete_and_revoke(cluster)
    cluster.key = keyring(n1)[0]
    n1.settings["trust_audit"] = True
    cluster.reboot([n1])
    late = cluster.add()
    del late.settings["identity"]
    cluster.start([late])
    await_members(cluster.machines)
    late.command("kv put -copies=2 new 2")

    text = advice(n1, "unsigned-values")
    late.settings |= {"identity": cluster.invite(late.name), "trust_audit": True}
    cluster.reboot([late])
    expect_cluster(cluster.machines)
    follow(n1, text, "trust collect")
    expect_safe(cluster, "unsigned-values", added=["new=2"])

    for machine in cluster.machines:
        del machine.settings["trust_audit"]
    cluster.reboot(cluster.machines)
    expect_safe(cluster, "retained-values", added=["new=2"])


def test_wider_role_keeps_its_rights_and_its_revocations(cluster):
    n1, n2 = establish(cluster, 2)
    delete_and_revoke(cluster)
    n2.command("kv put -copies=2 new 2")
    n2.settings["tags"] = {"rack": "a", "tier": "front"}
    cluster.reboot([n2])

    text = advice(n1, "beyond-role", n2)
    follow(n1, text, "trust role", " ".join(re.findall(r"-\w+=[\w=]+", text)))
    n2.command("kv put -copies=2 later 3")
    expect_safe(cluster, "beyond-role", added=["new=2", "later=3"])


def test_revoked_machine_is_offered_no_key(cluster):
    n1, neighbour = establish(cluster, 2)
    [stolen] = cluster.gone
    cluster.stop([neighbour], signal.SIGINT)
    delete_and_revoke(cluster)

    # The neighbour has missed the revocation, so it lets the machine in, and later tells the admin of it.
    cluster.stop([n1])
    cluster.start([neighbour])
    stolen.command(f"join {neighbour.ip}")
    cluster.start([n1])

    text = advice(n1, "wrong-key", stolen)
    assert commands(text) == ["trust list", "force-leave NAME"] and "don't give it the key" in text, text
    assert re.search(rf"{stolen} +it has no valid invitation", follow(n1, text, "trust list"))

    follow(n1, text, "force-leave", NAME=stolen)
    expect_safe(cluster, "wrong-key", "member-down")


def test_recovery_from_a_disk_that_is_older_than_the_backup_undoes_nothing(cluster):
    n1, survivor = establish(cluster, 2)
    [stolen] = cluster.gone
    cluster.stop([survivor], signal.SIGINT)
    delete_and_revoke(cluster)
    n1.command("kv put new 2")
    write("values.json", n1.command("kv export"))
    write("trust.json", n1.command("trust export"))
    lose(cluster, n1)

    page = (ROOT / "docs/recovery.md").read_text()
    previous, section = page.split("## If you lose your only admin machine")[1].split("## If you lose every machine")
    paragraph = section.split("If no disk has survived")[0].replace("\n", " ")
    preview, restore = [it for it in commands(paragraph) if it.startswith("kv import")]

    # The page says to block the gossip port at first.
    cluster.network.drop([stolen.host], [survivor.host])
    cluster.network.drop([survivor.host], [stolen.host])
    cluster.start([survivor])
    stolen.command("kv put -copies=1 intruder 1")
    follow(survivor, paragraph, "trust import")
    follow(survivor, paragraph, "kv accept")
    cluster.network.heal()
    stolen.command(f"join {survivor.ip}")

    admin = cluster.add()
    invite, revoke = re.findall(r"(?m)^serf (?!setup)(.*)", previous.replace("ops-1", n1.name).replace("ops-2", admin.name))
    survivor.command(invite)
    admin.settings |= json.loads(Path(f"{admin}.json").read_text())
    cluster.start([admin])
    expect_cluster(cluster.machines)
    expect_end([admin], "values-unconfirmed")
    expect_words(admin.attempt(revoke), [stolen.name, "force"])
    admin.command(f"{revoke} -force")

    expect_words(admin.attempt(preview), ["new", "deleted"])
    admin.command(restore)
    expect_safe(cluster, "values-unconfirmed", "revocation-unfinished", added=["new=2"])


def test_member_that_stays_away_is_revoked(cluster):
    n1, _ = establish(cluster, 2)
    n1.command("kv delete -copies=2 deleted")
    follow(n1, advice(n1, "member-away", about=cluster.gone[0]), "revoke")

    cluster.start(cluster.gone)
    expect_safe(cluster, "member-away")


def test_each_risky_remedy_is_followed_here():
    files = sorted((ROOT / "crates/discovery/src/problems").glob("*.rs"))
    source = re.sub(r"\\\n\s*", "", "".join(file.read_text() for file in files))
    constants = dict(re.findall(r'const (\w+): &str =\s*"(.*)";', source))
    for name, text in constants.items():
        source = source.replace(f"{{{name}}}", text)

    # A code is a text or a constant, and its rows end at the comment of the next one.
    tables = "".join(re.findall(r"(?ms)^faults! \{$(.*?)^\}$", source))
    kinds = re.findall(r'(?ms)^    (?:Error|Warning) ("?[\w-]+"?)(?: "[^"]+")?:(.*?)(?=^    ///|\Z)', tables)
    assert sum(rows.count('";\n') for _, rows in kinds) == tables.count('";\n') > 0, "a row has a form that this test can't read"

    remedies = [(constants.get(code, code.strip('"')), text) for code, rows in kinds for text in re.findall(r'"([^"]*)";\n', rows)]
    risky = {code for code, text in remedies if RISKY_COMMAND.search(text)}
    followed = set(re.findall(r'advice\(\S+, "([a-z-]+)"', Path(__file__).read_text()))
    assert risky - followed == set(NOT_FOLLOWED), "follow the advice in a test, or give a reason in NOT_FOLLOWED"
