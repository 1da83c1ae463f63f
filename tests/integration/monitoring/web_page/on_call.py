"""The list of problems, the timeline of changes, and the jobs of an incident."""

import json
import shlex
import signal
import socket
import time
from collections import Counter
from pathlib import Path
from urllib.parse import quote
from urllib.request import Request

from harness import HTTP, run, start, until
from selenium.webdriver import Keys

from .agents import CLEANUP, PageAgent
from .browser import Page
from .foreign_text import ESCAPED, HOSTILE, assert_inert

WEB = {"name": "web", "port": 80}
SIMULATE = """
    const [path, body, status] = arguments;
    const original = fetch;
    window.fetch = (url, options) => url.pathname === path ? Response.json(body, { status }) : original(url, options);"""


def start_admin(name: str) -> PageAgent:
    """The first member of a cluster with invitations, which has the role `web`."""
    run(f"{PageAgent.program} trust init -new {name} -out={name}.json")
    for file in "admin.key", f"{name}.json":
        CLEANUP.callback(Path(file).unlink)
    admin = PageAgent(name, **json.loads(Path(f"{name}.json").read_text()))
    admin.command("trust role web -service=web")
    return admin


def start_invited(name: str, admin: PageAgent, services: list[dict]) -> PageAgent:
    invitation = json.loads(admin.command(f"invite {name} -role=web"))
    return PageAgent(name, admin, services=services, **invitation)


def expect_counts(page: Page, **wanted: int) -> None:
    """The counters and the tiles must both have these numbers of members in each state."""
    def counts():
        counters = {state: int(count) for count, state in map(str.split, page.texts(".counts a:not([data-zero])"))}
        return counters, Counter(page.script("return [...document.querySelectorAll('.tile')].map(it => it.dataset.state)"))

    until("the counters and the tiles", counts, (wanted, wanted))


def service_beyond_its_role_is_a_problem(page: Page) -> None:
    admin = start_admin("ops-1")
    limited = start_invited("web-1", admin, [WEB, {"name": "shop", "port": 81}])

    page.open(admin)
    page.shows("[data-problem=beyond-role]", "Role lacks a right web-1", "does not allow", "serf trust role web -add")
    page.shows("h1", "1 member is not healthy")
    page.go("members/web-1")
    page.shows(".facts", "Role web")
    with HTTP.open(Request(f"{admin.url}v1/members", headers={"Host": "proxy.localhost"})) as public:
        assert [member.get("role") for member in json.load(public)["members"]] == [None, None]
    with HTTP.open(Request(f"{limited.url}v1/rights", headers={"Host": "proxy.localhost"})) as public:
        rights = json.load(public)
    assert (rights["token"]["name"], rights["role"]) == ("guest", None)

    page.go("")
    admin.command("trust role web -add -service=shop")
    page.shows("h1", "All services are healthy")
    assert not page.count("[data-problem=beyond-role]")


def member_with_an_error_has_one_state_in_all_views(page: Page) -> None:
    local = PageAgent("lb-1")
    member = PageAgent("web-1", local, services=[WEB])
    member.settings["servics"] = []
    assert member.reload().returncode != 0

    page.open(local)
    page.shows("[data-problem=reload-rejected]", "web-1")
    [title] = page.texts("[data-problem=reload-rejected] .cause")
    for view in "", "map":
        page.go(view)
        expect_counts(page, healthy=1, failing=1)
        page.shows(f".tile[aria-label='web-1: {title}']", f"web-1 {title}")

    page.activate("1 failing")
    page.lists("web-1")
    page.lists(title, selector="tbody .badge")
    page.activate("web-1")
    page.shows("h1", f"web-1 {title}")
    page.shows("tbody tr", "web passing")

    del member.settings["servics"]
    assert member.reload().returncode == 0
    page.go("")
    expect_counts(page, healthy=2)


def member_in_two_states_is_counted_once(page: Page) -> None:
    agent = PageAgent("web-1", checks=[{"name": "disk", "run": "exit 2"}])
    agent.request("PUT v1/local/drain")
    page.open(agent)
    page.shows(".problems li", "web-1 Member drained")
    expect_counts(page, failing=1)

    page.go("members?state=drained")
    page.shows(".empty", "No member matches")
    page.go("members?q=drained")
    page.lists("web-1")


def member_that_stays_away_is_shown_until_it_returns(page: Page) -> None:
    admin = start_admin("ops-2")
    away, drained, *_ = [start_invited(f"app-{number}", admin, [WEB]) for number in range(1, 5)]
    drained.request("PUT v1/local/drain")
    page.open(admin)
    expect_counts(page, healthy=4, drained=1)
    drained.stop(signal.SIGINT)
    expect_counts(page, healthy=4, left=1)

    away.stop(signal.SIGINT)
    page.shows("[data-problem=member-away]", "Member is away app-1")
    page.shows("h1", "1 member is away")
    page.shows(".tile", "app-1 away")
    expect_counts(page, healthy=3, away=1, left=1)
    assert page.driver.title.startswith("(1) ")

    page.activate("1 away")
    page.lists("app-1", selector="tbody .name")
    page.activate("app-1")
    page.shows("h1", "app-1 away")
    page.shows("[data-problem=member-away]", "app-1")

    page.go("")
    away.start()
    page.shows("h1", "All services are healthy")
    expect_counts(page, healthy=4, left=1)


def many_problems_are_capped_and_stay_text(page: Page) -> None:
    page.open(PageAgent("lb-1"))
    problem = {"code": "data-dir", "severity": "error", "address": "", "problem": HOSTILE, "remedy": f"`serf {HOSTILE}`"}
    problems = [problem | {"node": f"web-{number}"} for number in range(500)]
    problems.append(problem | {"node": HOSTILE, "code": "rpc-open", "severity": "warning"})
    page.script(SIMULATE, "/v1/problems", {"problems": problems}, 200)

    page.shows("[data-problem=rpc-open]", f"rpc-open {ESCAPED} {ESCAPED} serf {ESCAPED}")
    page.shows(".panel-head", "500 errors, 1 warning")
    assert page.count("[data-problem]") == 4
    assert_inert(page)
    page.activate("497 more like this")
    page.shows(".more", "First 200 of 500")

    page.go("")
    page.script(SIMULATE, "/v1/problems", {"error": "too busy"}, 503)
    page.shows("h1", "The problems are not known")
    page.shows(".empty", "too busy")


def problems_keep_the_order_and_the_fields_of_the_agent(page: Page) -> None:
    page.open(PageAgent("lb-1", services=[WEB]))
    page.shows(".tile[data-state=healthy]", "lb-1")
    problem = {"severity": "error", "node": "lb-1", "address": "", "problem": "Any words.", "remedy": ""}
    check = {"code": "service-failing", "service": "web", "service_id": "web", "since": int(time.time()) - 600}
    problems = [{"code": "new-code"}, check | {"check": "a"}, check | {"check": "b"}, {"code": "cut-off"}]
    page.script(SIMULATE, "/v1/problems", {"problems": [problem | it for it in problems]}, 200)

    page.lists("new-code", "service-failing", "service-failing", "cut-off", selector=".findings .cause")
    page.shows("[data-problem=service-failing]", "10 min")
    page.shows(".tile[data-state=failing]", "lb-1")

    page.resize(390, 664)
    bottom = page.script("return document.querySelector('[data-problem]').getBoundingClientRect().bottom")
    page.resize(1440, 900)
    assert bottom <= 664, "the worst problem is on the first screen of a phone"


def dead_member_has_a_next_step_and_is_removed(page: Page) -> None:
    local = PageAgent("lb-1", services=[WEB])
    member = PageAgent("web-1", local, services=[WEB | {"checks": [{"run": "true"}]}])
    page.open(local, "members/web-1")
    until("the passing check", lambda: page.count(".check [aria-label=passing]"), 1)
    assert "Remove" not in page.texts("button")

    member.stop()
    page.shows("[data-problem=member-down]", "It has failed", "since ", "serf force-leave web-1")
    until("the unknown check", lambda: page.count(".check [aria-label=unknown]"), 1)
    page.go("")
    assert page.count("[data-problem=member-down]") == 1 and not page.texts(".problems")

    page.go("members/web-1")
    page.activate("Remove web-1")
    page.press(Keys.ENTER)
    assert not page.count(".dialog") and local.statuses()["web-1"] == "failed"
    page.activate("Remove web-1")
    page.activate("Remove now")
    page.shows(".status", "Removed.")
    page.shows(".empty", "no such member")


def weight_is_previewed_set_and_reset(page: Page) -> None:
    local = PageAgent("web-1", services=[WEB])
    PageAgent("web-2", local, services=[WEB])
    page.open(local, "services/web")
    page.lists("1 · 50 %", "1 · 50 %", selector=".weight")

    for text, preview, weights in [("9", "90 %", ["1 · 10 %", "9 · 90 %"]), ("", "", ["1 · 50 %", "1 · 50 %"]),
                                   ("0", "out of rotation", ["0", "1 · 100 %"])]:
        page.activate("Weight of web on web-2")
        page.fill("New weight", text)
        page.shows(".preview", preview)
        page.press(Keys.ENTER)
        page.shows(".status", "The weight is now")
        page.lists(*weights, selector=".weight")
    assert page.count("h1 [data-state=healthy]") == 1

    page.activate("Weight of web on web-1")
    page.fill("New weight", "0")
    page.shows(".preview", "no available instance")


def drain_and_weight_warn_below_the_minimum(page: Page) -> None:
    local = PageAgent("web-1", services=[WEB])
    PageAgent("web-2", local, services=[WEB])
    page.open(local, "services/web")
    local.command("services minimum web 2")
    page.shows(".facts", "Minimum 2 instances")

    warning = "This leaves web with 1 available instance, below its minimum of 2."
    page.activate("Weight of web on web-2")
    page.fill("New weight", "0")
    page.shows(".preview", warning)
    page.go("members/web-2")
    page.activate("Drain web-2")
    page.shows(".preview", warning)

    page.activate("Drain now")
    page.shows(".status", "its minimum is 2")
    page.check_console("status of 409")

    allow_outage(page)
    page.activate("Drain now")
    page.shows(".status", "Drained.")
    page.go("services/web")
    page.shows(".facts", "Minimum 2 instances only 1 available")
    assert page.count("h1 [data-state=warning]") == 1


def allow_outage(page: Page) -> None:
    page.shows(".dialog label", "Go below the minimum")
    assert page.count(".dialog :checked") == 0
    page.script("document.querySelector('.dialog [type=checkbox]').focus()")
    page.press(Keys.SPACE)


def checkbox_is_only_offered_where_the_agent_would_refuse(page: Page) -> None:
    local = PageAgent("web-1", services=[WEB])
    PageAgent("web-2", local, services=[WEB])
    page.open(local, "services/web")
    local.command("services minimum web 2")
    page.shows(".facts", "Minimum 2 instances")
    page.shows(".heading", "2 of 2 instances available")

    page.activate("Drain web on web-1")
    page.shows(".preview", "below its minimum")
    assert page.count(".dialog [type=checkbox]") == 0
    page.activate("Cancel")

    page.activate("Weight of web on web-2")
    page.shows(".preview", "of the traffic")
    assert page.count(".dialog [type=checkbox]") == 0
    page.fill("New weight", "0")
    allow_outage(page)
    page.activate("Set weight")
    page.shows(".status", "The weight is now 0.")


def suspect_in_rotation_is_no_spare_for_a_drain(page: Page) -> None:
    def states() -> list[tuple[bool, bool]]:
        instances = json.loads(local.command("services -format=json web"))
        return [(it["available"], any(check.get("suspect") for check in it["checks"])) for it in instances]

    # With an hour between the regular attempts, the checks become suspect but never fail.
    with socket.create_server(("127.0.0.1", 0)) as application:
        port = application.getsockname()[1]
        checked = WEB | {"port": port, "checks": [{"tcp": f"127.0.0.1:{port}", "every": "1h"}]}
        local = PageAgent("web-1", services=[checked])
        PageAgent("web-2", local, services=[checked])
        until("two healthy instances", states, [(True, False)] * 2)
    until("two suspects in rotation", states, [(True, True)] * 2)

    page.open(local, "members/web-2")
    page.activate("Drain web-2")
    page.shows(".preview", "This leaves web with no available instance.")


def deploy_shows_its_progress_and_its_outcome(page: Page) -> None:
    # The script ends when the test has written its exit code.
    deploy = {"run": "until test -s code; do sleep 0.1; done; exit $(cat code)", "drain_time": "1s"}
    local = PageAgent("web-1", services=[WEB | {"deploy": deploy}])
    page.open(local, "services/web")
    page.shows("tbody tr", "web-1 passing")

    command = start("deploy", f"{local.program} deploy -rpc-addr={local.rpc_address} web v18")
    CLEANUP.callback(command.kill)
    page.shows("tbody tr", "web-1 drained", "Deploying v18")
    page.shows("[aria-label=Deploy] .facts", "Installing v18 web-1")
    assert page.texts("tbody button") == ["Weight"]
    for view in "", "services/web":
        page.go(view)
        page.shows("[data-problem=deploy-unfinished]", "Deploy is running", "Wait for it to end")

    Path("code").write_text("3")
    page.shows("tbody tr", "web-1 drained", "Deploy failed", "exit status 3")
    assert " drained " in local.command("services web") and "stays drained" in local.command("status || true")
    page.shows("[aria-label=Deploy] .facts", "Failed to install v18 web-1")
    page.shows("[aria-label=Deploy] [data-problem=deploy-failed]", "since ", "serf deploy -node=web-1 web v18")
    page.shows("[data-problem=deploy-unfinished]", "Deploy is unfinished")
    assert page.count(".timeline .symbol[data-state=failing]") == 1
    page.shows(".timeline li", "web-1 service web: the deploy of v18 failed: exit status 3")
    page.go("members/web-1")
    page.shows("tbody .badge", "drained")
    assert page.texts("tbody button") == ["Weight"]

    Path("code").write_text("0")
    local.command("deploy -healthy-time=0 web v19")
    page.shows("tbody tr", "web passing", "version v19")
    page.go("services/web")
    page.shows("[aria-label=Deploy] .facts", "Running v19 web-1", "Last complete deploy v19")
    page.shows(".timeline li", "web-1 service web: deployed v19")
    assert not page.texts("tbody .tag")

    # An agent only waits for a moment, unless it is cut off from its cluster.
    page.script("""const { store, changed } = await import("./page/store.js");
        store.instances.forEach((it) => Object.assign(it, { deploy: "waiting", status: "drained", available: false, fitness: "drained" }));
        store.instancesRevision++;
        changed();""")
    page.shows("tbody tr", "drained", "Waiting for its version")


def change_of_a_value_is_undone(page: Page) -> None:
    key, flags = "a/../b&c", 2**64 - 1
    agent = PageAgent("lb-1")
    agent.put(key, b"\xff\x00", flags)
    agent.put(key, b"bad")
    page.open(agent, f"values/{quote(key)}")
    page.lists("bad", "binary, base64: /wA=", selector=".versions pre")

    # Another write renumbers the versions while the page asks.
    page.activate("Restore version 1")
    assert page.focused() == "Cancel"
    agent.request(f"DELETE v1/kv/{quote(key, safe='')}")
    page.activate("Restore now")
    page.shows(".status", "may have changed")
    page.check_console("status of 409")

    page.shows(".versions li", "by lb-1 deleted current")
    page.activate("Restore version 2")
    page.activate("Restore now")
    until("the old value", agent.values, {key: {"value_base64": "/wA=", "flags": flags}})


def service_shows_its_dns_name_and_sites(page: Page) -> None:
    local = PageAgent("web-1", site="ams", dns_domain="corp", services=[WEB])
    PageAgent("web-2", local, site="fra", services=[WEB])
    page.open(local, "services/web")
    page.shows(".facts", "DNS name web.service.corp Sites ams 1 of 1 fra 1 of 1 Local group ams 1 of 1 local.web.service.corp")

    local.request("PUT v1/local/drain")
    page.shows(".facts", "Local group ams 0 of 1 fra 1 of 1")
    page.activate("fra")
    page.lists("web-2")


def send_asks_before_it_reaches_everyone_and_offers_a_rolling_deploy(page: Page) -> None:
    local = PageAgent("lb-1")
    PageAgent("web-1", local, tags={"role": "web"}, event_handlers=["query:deploy=cat > deployed"])
    page.open(local, "send")
    for field in "Event name", "Query name":
        page.submit(field, "deploy")
        page.shows(".dialog", "deploy: all 2 members")
        page.activate("Cancel")
    assert not Path("deployed").exists() and not page.texts(".timeline li")

    payload = "-it's $HOME"
    page.fill("Query payload", payload)
    page.fill("Only with tags", "role=web")
    [command] = page.texts(".command")
    assert "-at-a-time=1" in shlex.split(command)
    local.command(command.removeprefix("serf "))
    assert Path("deployed").read_text().strip() == payload

    PageAgent("web-2", local, tags={"role": "web"})
    page.go("members")
    page.shows("tbody tr", "web-2")
    page.go("send")
    page.submit("Query name", "deploy")
    page.shows(".dialog", "deploy: all 2 members")


def actions_appear_once_with_their_sender(page: Page) -> None:
    local = PageAgent("lb-1", services=[WEB])
    other = PageAgent("ops-1", local)
    page.open(local, "activity")

    for command, line in [
        ("services weight -node=lb-1 web 5", "lb-1 changed the weight from 1 to 5 service web, from ops-1"),
        ("kv put flags/dark on", "flags/dark"),
        ("event deploy v2", "ops-1 sent the event 'deploy'"),
        # Nothing but the history changes.
        ("reload", "ops-1 reloaded the configuration"),
    ]:
        other.command(command)
        page.shows(".timeline li", line)
    until("one line for the event", lambda: sum("deploy" in line for line in page.texts(".timeline li")), 1)


TESTS = [service_beyond_its_role_is_a_problem, member_with_an_error_has_one_state_in_all_views, member_in_two_states_is_counted_once,
         member_that_stays_away_is_shown_until_it_returns, many_problems_are_capped_and_stay_text,
         problems_keep_the_order_and_the_fields_of_the_agent, dead_member_has_a_next_step_and_is_removed,
         weight_is_previewed_set_and_reset, drain_and_weight_warn_below_the_minimum, suspect_in_rotation_is_no_spare_for_a_drain,
         checkbox_is_only_offered_where_the_agent_would_refuse,
         deploy_shows_its_progress_and_its_outcome, change_of_a_value_is_undone, service_shows_its_dns_name_and_sites,
         send_asks_before_it_reaches_everyone_and_offers_a_rolling_deploy, actions_appear_once_with_their_sender]
