"""Follows docs/guides/deploys.md, and checks after each step that the servers really have the version."""

import shlex
from dataclasses import replace

from guide_reader import await_output, enter, follow, paste_values
from guide_steps import NAMES, sections, split_at

# The beginning of each block, and the reason.
NOT_RUN = {"[1/3] web-1 ok": "a sample of output; deploy.py causes this failure"}
LOG = "/var/lib/serf/deploy-logs/web.log"


def assert_served(nodes, versions):
    """It doesn't wait, because a server in rotation must have its version."""
    served = {name: nodes[name].run("curl -sS http://127.0.0.1/version") for name in versions}
    assert served == versions, served


def assert_all_serve(nodes, version):
    assert_served(nodes, dict.fromkeys(NAMES, version))


def deploy(nodes, section):
    """The application must outlive the agent."""
    follow(nodes, section)
    assert_all_serve(nodes, "v17")

    node = nodes["web-1"]
    process = node.run("systemctl show -P MainPID nginx")
    node.run("systemctl restart serf")
    assert node.run("systemctl show -P MainPID nginx") == process, "the application has restarted with the agent"
    await_output(node, "serf services web | grep -c passing", "3")


def one_server(nodes, section):
    follow(nodes, section)
    assert_served(nodes, {"web-1": "v18", "web-2": "v17", "web-3": "v17"})


def machines_that_were_off(nodes, section):
    """After the boot, the first attempt must already find the bridge."""
    power_cut, finish, *catch_up = section
    follow(nodes, [power_cut])
    await_output(nodes["web-1"], "serf members -status=failed | grep -c web-3", "1")
    follow(nodes, [finish])
    assert_served(nodes, {"web-1": "v18", "web-2": "v18"})

    follow(nodes, catch_up)
    assert_all_serve(nodes, "v18")
    assert "cannot reach" not in nodes["web-3"].run(f"journalctl -u serf; cat {LOG}")


def after_a_failure(nodes, section):
    follow(nodes, section)
    assert_all_serve(nodes, "v17")
    failed_script_shows_its_own_error(nodes)
    force_repairs_a_hand_edit(nodes)


def failed_script_shows_its_own_error(nodes):
    """A directory is in the way of the script's file."""
    node = nodes["web-1"]
    node.run("rm /var/www/html/version; mkdir /var/www/html/version")
    output = enter(node, "! serf deploy web v19")
    for text in "web-1 failed: exit status 2", "cannot create /var/www/html/version: Is a directory":
        assert text in output, output
    assert "Is a directory" in node.run(f"cat {LOG}")

    node.run("rmdir /var/www/html/version")
    enter(node, "serf deploy -rollback -healthy-time=1s web")
    assert_all_serve(nodes, "v17")


def force_repairs_a_hand_edit(nodes):
    nodes["web-2"].run("echo edited > /var/www/html/version")
    enter(nodes["web-1"], "serf deploy -force -healthy-time=1s web v17")
    assert_all_serve(nodes, "v17")


def as_job(command):
    return f"runuser -u daemon -- sh -c {shlex.quote(command)}"


def from_ci(nodes, section):
    """The job runs as an ordinary user. It needs both the token and the role, and they allow nothing else."""
    before, job, _ = split_at(section, "SERF_RPC_AUTH=")
    follow(nodes, before)
    follow(nodes, [replace(job, text=as_job(job.text))])
    assert_all_serve(nodes, "v20")

    token = paste_values(nodes, "SERF_RPC_AUTH=SECRET")
    assert "Authentication required" in enter(nodes["ci-1"], as_job("! serf deploy web v21"))
    assert "serf token add ci -extend" in enter(nodes["ci-1"], as_job(f"! {token} serf kv put motd hello"))
    assert "serf trust role ci -add" in enter(nodes["ci-1"], "! serf kv put motd hello")
    assert "serf trust role default -add -deploy=web" in enter(nodes["web-2"], "! serf deploy web v21")


def reboots(nodes, section):
    """The rule must allow nothing but the reboot."""
    follow(nodes, section)
    assert_all_serve(nodes, "v20")
    nodes["web-1"].run("if runuser -u serf -- systemctl --no-ask-password stop nginx; then exit 1; fi")


# By heading.
READERS = {
    "Write the deploy script": follow,
    "Deploy": deploy,
    "Try a version on one server": one_server,
    "Machines that were off": machines_that_were_off,
    "After a failure": after_a_failure,
    "Deploy from CI": from_ci,
    "Keep enough servers in rotation": follow,
    "Reboots": reboots,
}


def follow_page(nodes, page):
    for heading, section in sections(page).items():
        READERS[heading](nodes, section)
