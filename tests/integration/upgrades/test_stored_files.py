"""The files that each release has stored open whole. compatibility/README.md describes them."""

import hashlib
import json
import os
import shutil
from functools import partial
from pathlib import Path

import pytest
from harness import run, start, until
from releases import deploy_state, includes, instances, succeeds
from scripts import ROOT
from testbed.agents import Agent

pytestmark = pytest.mark.upgrades

FIXTURES = ROOT / "compatibility"
# An edit in a release's folder would hide a break.
CHECKSUMS = {
    "0.1.0-1": "4bae8db4ca31a59914ab9fd115031339bf2696ff9cc4daecca630bd4897791fd",
    "0.1.0-2": "abdfc773ce7475f4e778bec29828d8f61c9ffbe8060c752e56bbf7c31f14181f",
    "0.2.0": "1ccb2cb157a17fceef1bc90a411448c3cf800d996015f828c1acc53519a7563c",
    "0.3.0": "6707613fede8d67c54192863870b278ebf185ac8029feebf3f596aac5e089610",
    "0.4.0": "0caf5f2a4db6d584541d6af5519a282cfb3cfa0ef211f73ff188a70ccd014279",
    "0.5.0": "4bf897dcf176474dbd00e63c61bc7e6410ad540979a3c5020dddfba20d91bd46",
    "0.6.0": "3638951a7340d21bf2880204c1c15ef3f080d4a5977041b01d2a2007bf710571",
}
# The folder and the name of each data directory.
DIRECTORIES = [
    ("0.1.0-2/stored", "web"),
    ("0.2.0/issued", "ops"),
    *(("0.2.0/stored", name) for name in ["web", "db"]),
    *((f"{release}/stored", name) for release in ["0.3.0", "0.4.0"] for name in ["ops", "web", "away"]),
    *(("0.5.0/stored", name) for name in ["ops", "web"]),
    *(("0.6.0/stored", name) for name in ["ops", "web", "plain"]),
]
SECRET = "a-secret-for-the-test"
# Absent members are stored with their dates, and would expire a day after the files were written.
PATIENT = {"reconnect_timeout": "876000h", "tombstone_timeout": "876000h", "stale_after": "1s"}


class StoredAgent(Agent):
    """It has the settings that are stored beside its data directory. Only addresses, paths and timeouts are replaced."""

    HAS_OWN_DIRECTORY = False

    def __init__(self, program, number, name, invitation=None, **settings):
        super().__init__(program, number, {})
        self.name = name

        self.settings = read_json(invitation or f"{name}.invitation") | read_json("settings.json").get(name, {}) | PATIENT
        self.settings |= {"node_name": name, "data_dir": name, "rpc_addr": f"unix:{name}.sock", "rpc_auth": SECRET, "retry_join": []}
        self.settings |= dict.fromkeys(["bind", "http_addr", "dns_addr"], self.ip)
        for key, file in [("keyring_file", f"{name}.keyring"), ("tags_file", f"{name}/tags.json")]:
            if os.path.exists(file):
                self.settings[key] = file
        self.settings |= settings

    def launch(self, flags=""):
        self.write_config()
        stored = f"-config-dir={self.name}-config" if os.path.exists(f"{self.name}-config") else ""
        self.process = start(self.label, f"{self.program} agent {stored} -config-file={self.config_file} {flags}")

    def shows(self, line):
        """The JSON of a command, whatever its exit code."""
        command, _, arguments = line.partition(" ")
        output = self.attempt(f"{command} -format=json {arguments}").stdout
        return json.loads(output) if output.startswith(("{", "[")) else output


def read_json(path):
    return json.loads(Path(path).read_text()) if os.path.exists(path) else {}


@pytest.fixture
def boot(serf, workdir):
    """Starts an agent on the files of the working directory, and joins it to the first one."""
    os.environ["SERF_RPC_AUTH"] = SECRET
    agents = []

    def boot(name, invitation=None, **settings):
        seeds = {"retry_join": [agents[0].ip], "retry_interval": "1s"} if agents else {}
        agents.append(StoredAgent(serf, len(agents) + 1, name, invitation, **seeds, **settings))
        agents[-1].start()
        return agents[-1]

    return boot


def copy(folder):
    # The copies get the present time. With that of the checkout, `last-report` would let the `ttl` checks expire.
    shutil.copytree(FIXTURES / folder, ".", copy_function=shutil.copyfile, dirs_exist_ok=True)


def contents(folder, name):
    """What commands print about this data directory, the problems that follow from it, and the deploys that it has yet to install."""
    return json.loads((FIXTURES / "contents" / f"{folder.replace('/', '-')}-{name}.json").read_text())


def digest(directory):
    files = {path.relative_to(directory).as_posix(): path for path in directory.rglob("*") if path.is_file()}
    lines = [f"{hashlib.sha256(files[name].read_bytes()).hexdigest()} {name}\n" for name in sorted(files)]
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def await_output(agent, line, wanted):
    def difference():
        found = agent.shows(line)
        return None if includes(found, wanted) else f"{found} instead of {wanted}"

    until(f"`serf {line}` on {agent.name}", difference, None)


def stored_history(log):
    """What the agent has only observed gives way to its sender's report."""
    lines = [json.loads(line) for line in log.read_text().splitlines()[1:]] if log.exists() else []
    return history_keys(line for line in lines if line.get("topic") != "observed")


def history_keys(entries):
    return {(entry["time"], entry["node"]) for entry in entries}


def problems(agent):
    return {f"{problem['code']} {problem.get('node')}" for problem in agent.shows("status")["problem_list"]}


def await_signed_write(writer, reader, key):
    until(f"the write of {writer.name}", lambda: succeeds(writer, f"kv put {key} new"))
    until(f"that write at {reader.name}", lambda: reader.command(f"kv get {key}"), "new")


def test_no_stored_file_has_changed():
    assert {folder.name: digest(folder) for folder in FIXTURES.glob("[0-9]*")} == CHECKSUMS


@pytest.mark.parametrize(("folder", "name"), DIRECTORIES)
def test_data_directory_opens_whole(boot, folder, name):
    """The agent is alone, so no peer can make up for what it hasn't read."""
    copy(folder)
    wanted = contents(folder, name)
    history = stored_history(Path(name, "history.log"))
    agent = boot(name)

    for line, document in wanted["commands"].items():
        await_output(agent, line, document)
    until("the stored problems", lambda: set(wanted["problems"]) - problems(agent), set())
    assert history - history_keys(agent.shows("history")["entries"]) == set()

    assert not [*Path(name).glob("*.*-[0-9]*"), *Path(name).glob("dropped-values-*")], "the agent has set files aside"
    installed = [line for file in Path().glob("installed*") for line in file.read_text().splitlines()]
    assert installed == wanted.get("installed", []), "the agent doesn't know which versions it has"


def test_stored_exclusion_names_a_member_that_is_gone(boot):
    copy("0.1.0-2/stored")
    web = boot("web")
    until("the rotation", lambda: succeeds(web, "keys -rotate -exclude=db"))
    assert not succeeds(web, "keys -rotate -exclude=unknown")


@pytest.mark.parametrize(("folder", "admin_key", "key"), [
    ("0.2.0/issued", "admin.key", "status/app"),
    ("0.3.0/stored", FIXTURES / "0.3.0/backup/admin.key", "status/app"),
    ("0.6.0/stored", "ops-config/admin.key", "app/app"),
])
def test_invitation_and_admin_key_keep_their_rights(boot, folder, admin_key, key):
    copy(folder)
    ops, app = boot("ops"), boot("app-1", "app.invitation")
    await_signed_write(app, ops, key)
    assert not succeeds(app, "kv put other new")

    ops.command(f"invite db -role=web -out=db.invitation -admin-key={admin_key}")
    await_signed_write(boot("db"), ops, f"{key}-db")


@pytest.mark.parametrize(("folder", "file", "allowed", "refused"), [
    ("0.2.0/issued", "token.json",
     ["services register -name=shop -port=80", "event shop", "query -timeout=100ms shop", "kv put -copies=1 shop/a on", "kv get flags/mode"],
     ["services register -name=other -port=80", "event other", "query other", "kv put -copies=1 flags/mode off", "kv get status/stolen"]),
    ("0.4.0/stored", "token.json", ["services minimum shop 2"], ["services minimum jobs 1"]),
    ("0.5.0/stored", "ci.secret", ["services minimum shop 1"], ["services minimum jobs 1"]),
    ("0.6.0/stored", "ci.secret",
     ["services register -name=queue -port=80", "event purge", "query -timeout=100ms load", "services minimum shop 0",
      "kv put -copies=1 app/a on", "kv get flags/mode"],
     ["services minimum jobs 1", "kv get city", "drain -node=web off"]),
    ("0.6.0/stored", "alice.secret", ["drain -node=web off"], ["drain off", "kv get flags/mode"]),
])
def test_token_keeps_its_rights(boot, folder, file, allowed, refused):
    copy(folder)
    token = read_json(file) if file.endswith(".json") else {"secret": Path(file).read_text().strip()}
    # Where the configuration of ops isn't stored, the entry is beside the secret.
    ops = boot("ops", **({"tokens": [token["entry"]]} if folder == "0.2.0/issued" else {}))
    boot("web")

    os.environ["SERF_RPC_AUTH"] = token["secret"]
    for line in allowed:
        until(f"`serf {line}`", partial(succeeds, ops, line))
    assert [line for line in refused if succeeds(ops, line)] == []


def test_member_of_0_3_0_fetches_the_key_that_it_has_missed(boot):
    """Web is no admin, so away only takes its key with the proof in `keyring.rotations`."""
    copy("0.3.0/stored")
    web, away = boot("web"), boot("away")
    await_output(away, "kv list", contents("0.3.0/stored", web.name)["commands"]["kv list"])
    assert read_json("away/keyring")[0] == read_json("web/keyring")[0]


def test_member_of_0_4_0_catches_up_with_a_deploy_and_a_collected_deletion(boot):
    copy("0.4.0/stored")
    web, away = boot("web"), boot("away")
    until("the deploy", lambda: instances(web, "shop") and deploy_state(web, "shop")["members"].get("away"), ("v2", "running", "passing"))
    for agent in away, web:
        await_output(agent, "kv list", contents("0.4.0/stored", web.name)["commands"]["kv list"])
    assert away.read("installed-away") == "shop v2\n"


@pytest.mark.parametrize(("release", "service"), [("0.5.0", "shop"), ("0.6.0", "jobs")])
def test_unfinished_deploy_can_be_rolled_back(boot, release, service):
    copy(f"{release}/stored")
    ops, _ = boot("ops"), boot("web")
    until("both instances", lambda: len(deploy_state(ops, service)["members"]), 2)

    ops.command(f"deploy -healthy-time=0 -allow-outage -rollback {service}")
    until("the versions", lambda: {found for found, _, _ in deploy_state(ops, service)["members"].values()}, {"v1"})


@pytest.mark.parametrize(("release", "file"), [
    ("0.3.0", "values.json"), ("0.4.0", "values.json"), ("0.6.0", "values.json"), ("0.6.0", "values-app.json"),
])
def test_backup_rebuilds_the_cluster(boot, serf, release, file):
    copy(f"{release}/backup")
    run(f"{serf} invite ops-2 -role=admin -new -out=ops-2.invitation")
    ops = boot("ops-2")
    until("the roles", lambda: succeeds(ops, "trust import trust.json"))
    until("the values", lambda: succeeds(ops, f"kv import {file}"))

    assert ops.shows("kv export")["values"] == read_json(file)["values"]
    assert set(ops.shows("trust export")["records"]) >= set(read_json("trust.json")["records"])


def test_machine_from_setup_starts_as_it_is_and_its_clone_does_not(fresh):
    """The machine follows a lease, so only `address.json` says where its disk was."""
    def restore(name, address):
        machine, stored = fresh(name, has_user=False), FIXTURES / "0.6.0/stored"
        machine.run(f"cp -r {stored}/away-config /etc/serf; cp -r {stored}/away /var/lib/serf; mkdir /run/serf")
        machine.run(f"ip address flush dev eth0; ip address add {address} valid_lft 3600 preferred_lft 3600 dev eth0")
        machine.run("cat >/etc/serf/patient.json", json.dumps(PATIENT))
        return machine

    refusal = restore("clone", "10.77.9.9").refuse("serf agent -config-dir=/etc/serf")
    assert '"away", at 10.77.1.3' in refusal

    away = restore("away", "10.77.1.3")
    away.start_agent()
    assert away.live_members() == {"away@10.77.1.3:7946"}
    for key, value in {"flags/mode": "on", "city": "Zürich", "app/stolen": "up", "gone": "x"}.items():
        until(key, lambda key=key: away.attempt(f"serf kv get {key} 2>/dev/null").stdout, value)
