#!/usr/bin/env python3
"""Tests the files that the program writes: with other owners, ACLs and mounts, and with the programs that read them."""

import base64
import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from harness import isolate, run, start, until, write

USER = "setpriv --reuid=4001 --regid=4001 --groups=4002"
KEY = base64.b64encode(b"0123456789abcdef").decode()
# Ansible and `serf render` must print the same for each.
EXPRESSIONS = [
    "'a, b'.split(', ')[1].upper()",
    "{'a': 1}.items() | map('join', '=') | join",
    "'web-1'.startswith('web') | ternary('x', 'y')",
    "{'a': [1, 2.5, none, true], 'b': 'ü <\"x\"> 😀'} | to_json",
    "{'b': [], 'a': [1, {'c': 'x'}]} | to_nice_json",
    "{'a': [1]} | to_nice_json(indent=2)",
    "{'a': {'b': ['x', {'c': 1, 'd': [true]}]}, 'e': []} | to_nice_yaml",
    "('[1, {\"a\": 2}]' | from_json)[1].a",
    r"'web-12' | regex_replace('^(\\w+)-(?P<n>\\d+)$', '\\g<n>.\\1')",
    "'aAa' | regex_replace('a', ignorecase=true)",
    r"'web-12' | regex_search('\\d+')",
    r"'web-12' | regex_search('(\\w+)-(\\d+)', '\\2', '\\1') | to_json",
    r"'a=1 b=2' | regex_findall('(\\w)=(\\d)') | to_json",
    "'a.b*' | regex_escape",
    "['ab', 'ba', 'c'] | select('search', 'a') | reject('match', 'b') | join",
    "[[1], [2]] | select('contains', 2) | list | to_json",
    "'é' | b64encode ~ 'w6k=' | b64decode",
    "['/a/b', '/a', 'a', 'a/'] | map('dirname') | zip(['/a/b', '/a', 'a', 'a/'] | map('basename')) | list | to_json",
    "['yes', 'no', 'True', 'false', '0', '1'] | map('bool') | list | to_json",
    "[1, [2, [3, none]]] | flatten | to_json ~ [1, [2, [3]]] | flatten(levels=1) | to_json",
    "[1, 2, 3] | difference([2]) | union([4]) | intersect([1, 4]) | sort | join",
    "{'a': {'b': 1}} | combine({'a': {'c': 2}}, {'d': 3}, recursive=true) | to_json",
    "{'a': 1} | dict2items | to_json ~ [{'key': 'a', 'value': 1}] | items2dict | to_json",
    "'a b/c' | mandatory | urlencode",
]


def render(to, flags="", user=USER, template="in"):
    """Returns the output, which starts with `updated` or `Error`."""
    return run(f"{user} env TMPDIR=$PWD/tmp ./serf render -once -to={to} {flags} {template} 2>&1 || true")


def access(path):
    """Owner, group, mode, ACL and security label."""
    found = os.stat(path)
    return found.st_uid, found.st_gid, found.st_mode, {name: os.getxattr(path, name) for name in os.listxattr(path)}


@contextmanager
def agent(flags, user=""):
    process = start("second", f"{user} ./serf agent -node=second -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373 {flags}")

    def command(name, arguments=""):
        return run(f"./serf {name} -rpc-addr=127.0.0.2:7373 {arguments}")

    try:
        until("the agent answers", lambda: bool(command("members")))
        yield command
    finally:
        process.kill()
        process.wait()


def assert_template_writes(setup, is_atomic=False, user=USER):
    """Runs `setup` in a new directory with the file `out`. The template must write that file, and keep its access."""
    directory = run("mktemp -d -p .").strip()
    out = Path(directory, "out")
    run(f"cd {directory} && chmod 755 . && echo old and longer >out && {setup}")
    before, inode, names = access(out), out.stat().st_ino, sorted(os.listdir(directory))

    assert "'check' rejected" in (output := render(out, "-check=false", user)), output
    assert out.read_text() == "old and longer\n"
    assert "'then' failed" in render(out, """-check='grep -q first "$SERF_FILE"' -then=false""", user)
    assert out.read_text() == "first"
    assert (out.stat().st_ino != inode) == is_atomic
    assert render(out, "-then=true", user).startswith("updated"), "the failed command is repeated"

    assert access(out) == before, f"{before} became {access(out)}"
    assert sorted(os.listdir(directory)) == names and not os.listdir("tmp")


def template_writes_in_a_directory_that_is_not_writable():
    assert_template_writes("chown 4001 out")


def template_writes_a_file_of_another_owner():
    assert_template_writes("chmod 777 . && chown 0:4002 out && chmod 660 out")


def template_writes_in_a_sticky_directory():
    assert_template_writes("chmod 1777 . && chmod 666 out")


def template_writes_a_file_that_it_cannot_read():
    assert_template_writes("chmod 622 out")


def template_writes_a_mount_point_on_a_read_only_file_system():
    assert_template_writes("mount --bind out out && mount --rbind $PWD $PWD && mount -o remount,bind,ro $PWD", user="")


def template_keeps_acl_and_label():
    setup = "chmod 600 out && setfacl -m u:4003:r out && setfattr -n security.label -v secret out"
    assert_template_writes(setup, is_atomic=True, user="")
    # This user cannot set the label.
    assert_template_writes(f"chown 4001:4001 . out && {setup}")


def template_does_not_inherit_the_default_acl():
    assert_template_writes("chown 4001:4002 . out && chmod 640 out && setfacl -d -m u:4003:r .", is_atomic=True)


def template_runs_its_command_without_any_writable_directory():
    run("mkdir closed && install -o 4001 /dev/null closed/out")
    run(f"{USER} env TMPDIR=/missing ./serf render -once -to=closed/out -then='echo ran >>closed/out' in")
    assert Path("closed/out").read_text() == "firstran\n"


def template_writes_a_pipe_and_a_setting_of_the_kernel():
    run("mkfifo pipe")
    reader = subprocess.Popen(["cat", "pipe"], stdout=subprocess.PIPE)
    try:
        assert render("pipe", user="").startswith("updated")
        assert reader.communicate()[0] == b"first"
    finally:
        reader.kill()

    # The setting belongs to the network namespace of the test.
    write("ttl.j2", "77\n")
    run("./serf render -once -to=/proc/sys/net/ipv4/ip_default_ttl ttl.j2")
    assert Path("/proc/sys/net/ipv4/ip_default_ttl").read_text() == "77\n"


def full_disk_keeps_a_file_that_is_overwritten_in_place():
    run("mkdir small && mount -t tmpfs -o size=16k,mode=755 none small && echo old >small/out && chown 4001 small/out")
    write("large.j2", "{{ 'x' * 99999 }}")
    assert "no space" in render("small/out", template="large.j2")
    assert Path("small/out").read_text() == "old\n"


def systemd_verifies_the_candidate():
    check = """-check='systemd-analyze verify "$SERF_FILE"'"""
    for name in ["app.service", "app@.service"]:
        write("unit.j2", "[Service]\nExecStart=/bin/true\n")
        assert render(name, check, user="", template="unit.j2").startswith("updated")
        write("unit.j2", "[Service]\n")
        assert "'check' rejected" in render(name, check, user="", template="unit.j2")


def nginx_does_not_include_the_candidate():
    write("nginx.conf", "pid nginx.pid; events {} include conf.d/*.conf;")
    write("conf.d/site.conf", "")
    check = "-check='nginx -t -e stderr -p $PWD -c nginx.conf'"
    assert render("conf.d/site.conf", check, user="").startswith("updated")


def keyring_and_tags_keep_their_acls():
    write("state/keys", json.dumps([KEY]))
    write("state/tags", "{}")
    run("chmod 600 state/keys && setfacl -m u:4003:r state/keys && chmod 640 state/tags && setfacl -d -m u:4004:r state")
    before = [access("state/keys"), access("state/tags")]

    with agent("-keyring-file=state/keys -tags-file=state/tags") as command:
        command("keys", "-install=" + base64.b64encode(bytes(16)).decode())
        command("tags", "-set a=b")
    assert len(json.loads(Path("state/keys").read_text())) == 2 and "b" in Path("state/tags").read_text()
    after = [access("state/keys"), access("state/tags")]
    assert after == before, f"{before} became {after}"


@contextmanager
def failing_syncs(path):
    """Each sync of this file or directory by the second agent fails."""
    pid = run("pgrep -n -f '^./serf agent -node=second'").strip()
    tracer = start("strace", f"strace -f -p {pid} -P {Path(path).resolve()} -e trace=fsync -e inject=fsync:error=EIO")
    try:
        statuses = f"/proc/{pid}/task/*/status"
        until("strace has all threads", lambda: run(f"grep -h TracerPid {statuses} | cut -f 2 | sort -u").strip(), str(tracer.pid))
        yield
    finally:
        tracer.terminate()
        tracer.wait()


def failed_sync_confirms_no_change():
    write("synced/keys", json.dumps([KEY]))
    flags = "-data-dir=synced -keyring-file=synced/keys"

    def assert_fails(command, name, arguments):
        try:
            command(name, arguments)
        except subprocess.CalledProcessError as error:
            assert "input/output error" in (error.stdout + error.stderr).lower(), error.stdout + error.stderr
        else:
            raise AssertionError(f"`{name} {arguments}` is confirmed")

    with agent(flags) as command:
        with failing_syncs("synced"):
            assert_fails(command, "keys", "-install=" + base64.b64encode(bytes(16)).decode())
            assert_fails(command, "services", "register -name=rejected-whole -port=80")

        # This service makes later changes lines of the log.
        command("services", f"register -name=large -port=80 -tag={'x' * 5000}")
        command("services", "register -name=logged -port=80")
        with failing_syncs("synced/services.log"):
            assert_fails(command, "services", "register -name=rejected-line -port=80")

    with agent(flags) as command:
        assert [service["name"] for service in json.loads(command("services", "-format=json"))] == ["large", "logged"]


def failed_sync_of_the_admin_key_gives_no_invitation():
    directory = Path("admin").resolve()
    directory.mkdir()
    tracer = f"strace -f -o /dev/null -P {directory} -e trace=fsync -e inject=fsync:error=EIO"

    result = subprocess.run(f"{tracer} ./serf trust init -new -admin-key=admin/key a".split(), check=False, capture_output=True, text=True)

    assert result.returncode == 1 and "input/output error" in result.stderr.lower(), result.stderr
    assert not result.stdout and not list(directory.iterdir())


def read_only_data_directory_keeps_its_services():
    """Permissions would not stop root."""
    with agent("-data-dir=frozen") as command:
        command("services", f"register -name=large -port=80 -tag={'x' * 5000}")
        command("services", "register -name=logged -port=80")

    run("mount --bind frozen frozen && mount -o remount,bind,ro frozen")
    with agent("-data-dir=frozen") as command:
        assert [service["name"] for service in json.loads(command("services", "-format=json"))] == ["large", "logged"]


def assert_compaction_keeps_access(setup):
    directory = run("mktemp -d -p .").strip()
    snapshot = Path(directory, "snapshot")
    snapshot.write_text("clock: 1\n" * 100_000)
    run(f"cd {directory} && chown 4001 . && {setup}")
    before = access(snapshot)

    with agent(f"-snapshot={snapshot}", USER) as command:
        command("event", "deploy")
        until("the snapshot is compacted", lambda: 0 < snapshot.stat().st_size < 1000)
        command("event", "deploy")
        until("the snapshot grows again", lambda: "event-clock: 2" in snapshot.read_text())
    assert access(snapshot) == before, f"{before} became {access(snapshot)}"
    assert os.listdir(directory) == ["snapshot"]


def snapshot_keeps_its_acl():
    assert_compaction_keeps_access("chown 4001:4001 snapshot && chmod 600 snapshot && setfacl -m u:4003:r snapshot")


def snapshot_keeps_another_owner():
    assert_compaction_keeps_access("chown 4003:4002 snapshot && chmod 660 snapshot")


def filters_print_what_ansible_prints():
    write("filters.j2", "".join(f"{n}: {{{{ {expression} }}}}\n" for n, expression in enumerate(EXPRESSIONS)))
    run("HOME=$PWD LC_ALL=C.UTF-8 ansible localhost -m template -a 'src=filters.j2 dest=./filters'")
    ours, theirs = run("./serf render filters.j2"), Path("filters").read_text()
    assert ours == theirs, f"{ours}\n{theirs}"


def ansible_reads_yaml_as_the_same_data():
    texts = ["no", "1", "1e3", "~", "", "a: b", "a #b", "- a", "10.0.0.1:80", "2026-01-01", "a\nb\u0085", "é", "web-1"]
    data = {"texts": texts, "no": [[1, []], {}]}
    write("data.j2", "{{ " + json.dumps({"data": data}) + " | to_yaml }}")
    run("./serf render -once -to=data.yml data.j2")
    write("back.j2", "json {{ data | to_json }}")
    run("HOME=$PWD LC_ALL=C.UTF-8 ansible localhost -e @data.yml -m template -a 'src=back.j2 dest=./back'")
    assert json.loads(Path("back").read_text().removeprefix("json")) == data


CASES = [
    template_writes_in_a_directory_that_is_not_writable,
    template_writes_a_file_of_another_owner,
    template_writes_in_a_sticky_directory,
    template_writes_a_file_that_it_cannot_read,
    template_writes_a_mount_point_on_a_read_only_file_system,
    template_keeps_acl_and_label,
    template_does_not_inherit_the_default_acl,
    template_runs_its_command_without_any_writable_directory,
    template_writes_a_pipe_and_a_setting_of_the_kernel,
    full_disk_keeps_a_file_that_is_overwritten_in_place,
    systemd_verifies_the_candidate,
    nginx_does_not_include_the_candidate,
    keyring_and_tags_keep_their_acls,
    failed_sync_confirms_no_change,
    failed_sync_of_the_admin_key_gives_no_invitation,
    read_only_data_directory_keeps_its_services,
    snapshot_keeps_its_acl,
    snapshot_keeps_another_owner,
    filters_print_what_ansible_prints,
    ansible_reads_yaml_as_the_same_data,
]


def test(serf):
    # Other users may have no access to the directory of the program.
    run(f"install {serf} serf && mkdir -m 1777 tmp")
    write("in", "{{ node.name }}")
    start("first", "./serf agent -node=first -bind=127.0.0.1")
    until("the agent answers", lambda: bool(run("./serf members")))

    failed = []
    for case in CASES:
        try:
            case()
            print(f"ok     {case.__name__}")
        except (AssertionError, subprocess.CalledProcessError) as error:
            print(f"FAILED {case.__name__}: {error} {getattr(error, 'stderr', '')}")
            failed.append(case.__name__)
    assert not failed, failed


if __name__ == "__main__":
    required = ["ansible", "ip", "nginx", "setfacl", "setfattr", "setpriv", "strace"]
    sys.exit(isolate(test, "PATH/TO/serf", required, optional=["systemd-analyze"]))
