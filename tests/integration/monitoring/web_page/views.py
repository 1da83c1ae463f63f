"""Services, members and the map, in small clusters."""

import json
import signal
from urllib.request import Request

from harness import HTTP, until
from selenium.webdriver import Keys

from .agents import ADDRESSES, Health, PageAgent, behind_relay


def services_show_the_reason_for_each_missing_instance(page):
    broken = set()
    health = Health.serve(broken=broken)

    def web(number):
        check = {"http": f"{health}/{number}", "every": "500ms", "falls": 1}
        service = {"name": "web", "port": 80, "tags": [f"v{number}"], "meta": {"team": "shop"}, "checks": [check]}
        return PageAgent(f"web-{number}", local, services=[service, {"name": "api", "port": 9000}])

    local = PageAgent("lb-1")
    page.open(local)
    page.shows(".empty", "No services yet")
    members = [web(number) for number in range(1, 5)]
    page.shows("h1", "All services are healthy")
    page.lists("api 4 of 4", "web 4 of 4", selector=".service h3")

    broken.add("/1")
    members[1].request("PUT v1/local/services/web/drain")
    members[2].stop()
    page.lists("web 1 of 4", "api 3 of 4", selector=".service h3")
    page.shows("h1", "2 services are degraded")
    page.shows("[data-problem=service-failing]", "web-1", "since ", "HTTP status 503")
    page.activate("Services")
    page.shows(".problems li", "web-1 Check http not passing HTTP status 503", "since ")
    page.shows(".problems li", "web-2 Service drained", "since ")
    page.shows(".problems li", "web-3 Member failed", "since ")

    page.activate("web")
    page.shows(".heading", "web Service · port 80 v1 v2 v3 v4 1 of 4 instances available")
    page.lists("web-3", "web-1", "web-2", "web-4")
    page.shows("tbody tr", f"web-4 passing {members[3].ip}:80 1 · 100 % http v4 team=shop")
    page.activate("v1")
    page.lists("web-1")

    page.activate("web-1")
    page.shows("[aria-label=Reasons]", "Check http of web not passing HTTP status 503")
    page.shows("tbody tr", f"api passing {members[0].ip}:9000")
    page.shows(".facts", "Round trip", " ms")
    page.shows(".timeline li", "web failing: check http HTTP status 503")

    # The past is there when the page opens.
    members[3].request("PUT v1/local/drain")
    page.open(local)
    page.shows("h1", "1 service is down, 1 degraded")
    page.shows(".problems li", "web-4 Member drained", "since ")
    page.go("activity")
    page.shows(".timeline li", "web-3 failed")
    page.go("services/nothing")
    page.shows(".empty", "No member has this service")


def list_follows_the_members_and_search_is_in_the_url(page):
    broken = set()
    local = PageAgent("lb-1")
    page.open(local, "members")
    page.lists("lb-1")
    web = PageAgent("web-1", local, tags={"role": "web"})
    check = {"name": "http", "http": f"{Health.serve(broken=broken)}/", "every": "500ms", "falls": 1}
    mail = PageAgent("web-2", local, tags={"role": "webmail"}, checks=[check])
    worker = PageAgent("worker-1", local)
    page.shows(".counts", "4 healthy")
    page.shows("tbody tr", f"web-1 healthy {web.ip}:7946 role=web")
    page.shows("td:last-child", " ms")

    page.tab_to("worker-1")
    page.script("getSelection().selectAllChildren(document.activeElement)")
    broken.add("/")
    web.request("PUT v1/local/drain")
    worker.stop()
    page.shows("tbody tr", "web-1 drained")
    page.shows("tbody tr", "web-2 failing", "Member check http not passing", mail.ip)
    page.shows(".counts", "1 healthy 1 failed 0 unreachable 1 failing 1 drained")
    page.lists("worker-1", "web-2", "web-1", "lb-1")
    assert page.script("return getSelection().toString()") == "worker-1"
    assert page.focused() == "worker-1"

    page.activate("1 drained")
    page.lists("web-1")
    assert page.fragment() == "#/members?state=drained"
    page.press(Keys.ENTER)
    for search, names in [("", "worker-1 web-2 web-1 lb-1"), ("role=", "web-2 web-1"), ("WEB failing", "web-2"), ("(", ""),
                          ("role=web", "web-1")]:
        page.fill("Search members", search)
        page.lists(*names.split())

    page.driver.refresh()
    page.lists("web-1")
    assert page.fragment() == "#/members?q=role=web"
    page.activate("web-1")
    page.shows("h1", "web-1 drained")
    page.driver.back()
    page.shows("h1 + p", "1 of 4 members")
    assert page.script("return document.querySelector('[type=search]').value") == "role=web"
    page.driver.forward()
    page.shows(".timeline li", "drained")

    page.go("")
    page.shows("h1 [role=status]", "2 members are not healthy")
    page.shows("[data-problem=member-down]", "worker-1", "It has failed")
    for change in "worker-1 failed", "web-1 drained", "web-2 failing: check http":
        page.shows(".timeline li", change)
    page.go("members?state=unhealthy")  # A link of version 0.1.0.
    page.lists("web-2")
    page.go("activity?q=joined")
    page.shows(".timeline li", "web-1", "joined")


def list_follows_reachability_without_an_event(page):
    # The suspicion outlasts the test.
    gossip = {"suspicion_mult": 1000}
    local = PageAgent("edge-1", gossip=gossip)
    PageAgent("edge-2", local, gossip=gossip)
    silent = behind_relay("edge-3", local, gossip=gossip)
    page.open(local, "members")
    page.shows(".counts", "3 healthy")

    silent.process.send_signal(signal.SIGSTOP)
    page.shows("tbody tr:first-child", "edge-3 unreachable", ", reported by edge-", "since ")
    page.shows(".counts", "1 unreachable")

    silent.process.send_signal(signal.SIGCONT)
    until("no reason", lambda: page.texts(".reason"), [])
    page.shows(".counts", "3 healthy")


def unknown_kind_of_change_appears_with_its_word(page):
    agent = PageAgent("lb-1")
    page.open(agent, "activity")
    # No agent has such an entry yet.
    page.script("""
        const entries = [{ time: new Date().toISOString(), node: "lb-1", change: "constructor", reason: "by a later version" }];
        const original = fetch;
        window.fetch = (url, options) => url.pathname === "/v1/history" ? Response.json({ entries }) : original(url, options);""")
    agent.request("PUT v1/local/drain")
    page.shows(".timeline li", "lb-1 constructor by a later version")


def changes_that_follow_others_closely_are_not_misreported(page):
    local = PageAgent("lb-1", checks=[{"name": "disk", "run": "exit 2"}])
    for command in ["register -name=web -port=80 -ttl=1h", "deregister web", "register -name=web -port=81 -ttl=1h",
                    "fail web", "register -name=web -port=81"]:
        local.command(f"services {command}")

    page.open(local, "activity")
    page.shows(".timeline li", "registered web port 81")
    page.shows(".timeline li", "service web no longer has check ttl")

    local.command("services deregister web")
    page.go("members/lb-1")
    page.shows("[aria-label=Reasons]", "Member check disk not passing", "first error: exit status 2")


def reason_of_a_drain_is_shown(page):
    consul = f"{next(ADDRESSES)}:8500"
    page.open(PageAgent("lb-1", services=[{"name": "web", "port": 80}], consul_addr=consul))

    for path, reason in ("service/maintenance/web", "upgrade"), ("maintenance", "new-disk"):
        HTTP.open(Request(f"http://{consul}/v1/agent/{path}?enable=true&reason={reason}", method="PUT")).close()
        page.shows(".problems li", f"drained {reason}")


def version_of_a_member_is_shown(page):
    local = PageAgent("lb-1")
    PageAgent("web-1", local)
    version = json.loads(local.request("GET v1/summary"))["version"]
    page.open(local, "members")
    page.lists(version, version, selector=".version")
    page.go("members/web-1")
    page.shows(".facts", f"Version {version}")


def entries_from_before_a_restart_keep_their_times(page):
    agent = PageAgent("lb-1")
    page.open(agent, "activity")
    # Only the history is simulated.
    page.script("""
        const entry = (hours, node, change, reason = "") => ({ time: new Date(Date.now() - hours * 3.6e6), node, change, reason });
        const entries = [entry(5.5, "lb-1", "drained", "disk swap"), entry(4, "web-1", "excluded"), entry(0, "lb-1", "restarted")];
        const original = fetch;
        window.fetch = (url, options) => url.pathname === "/v1/history" ? Response.json({ entries }) : original(url, options);""")
    agent.request("PUT v1/local/drain")
    page.shows(".timeline li", "web-1 excluded by a key rotation")
    page.shows(".timeline li", "lb-1 restarted")
    page.go("members/lb-1")
    page.shows("[aria-label=Reasons]", "Member drained disk swap", "· 5 h")


def map_groups_by_site_and_a_lost_site_has_one_notice(page):
    local = PageAgent("lb-1", site="ams")
    for name in "web-1", "web-2":
        PageAgent(name, local, site="fra")
    page.open(local, "map")
    page.lists("ams 1", "fra 2", selector=".map h3")

    # Only the loss is simulated: a real one needs a cut link.
    page.script("""
        const entries = [{ time: new Date(), node: "lb-1", change: "site-lost", site: "fra", members: 2, reason: "" }];
        const original = fetch;
        window.fetch = async (url, options) => {
            if (url.pathname === "/v1/history") return Response.json({ entries });
            const response = await original(url, options);
            return url.pathname === "/v1/summary" ? Response.json({ ...await response.json(), lost_sites: ["fra"] }) : response;
        };""")
    local.request("PUT v1/local/drain")
    page.shows("#lost-site-fra", "The site fra does not answer.")
    for view in "activity", "members/web-1":
        page.go(view)
        page.shows(".timeline li", "Site fra lost 2 members")
    page.activate("its members")
    page.lists("web-1", "web-2")


def service_shows_weights_and_their_shares(page):
    weights = {"blue": 9, "green": 1}
    agent = PageAgent("web-1", services=[{"name": "web", "id": name, "tags": [name], "port": 80, "weight": weight}
                                     for name, weight in weights.items()])
    page.open(agent, "services/web")
    page.lists("9 · 90 %", "1 · 10 %", selector=".weight")

    agent.command("services weight web blue=0")
    page.lists("0", "1 · 100 %", selector=".weight")
    page.shows("tbody tr", "blue drained", "Weight 0")
    page.lists("Weight", "Weight", "Drain", selector="tbody button")


def state_from_before_the_start_has_no_exact_time(page):
    member = PageAgent("web-1", services=[{"name": "web", "port": 80, "checks": [{"ttl": "1h"}]}])
    member.request("PUT v1/local/services/web/fail?note=down")
    page.open(PageAgent("lb-1", member))
    page.shows("[data-problem=service-failing]", "down", "or earlier")

    def has_exact_time():
        member.request("PUT v1/local/services/web/pass")
        page.shows("h1", "healthy")
        member.request("PUT v1/local/services/web/fail?note=again")
        page.shows("[data-problem=service-failing]", "again", "since ")
        return " · " in str(page.texts(".findings .since"))
    until("the time of a later failure", has_exact_time)


def slash_moves_to_the_search(page):
    page.open(PageAgent("lb-1"), "values")
    page.shows(".empty", "No values yet")
    page.press("/", "a/b")
    assert (page.focused(), page.fragment()) == ("Search values", "#/values?q=a%2Fb")

    page.go("members/lb-1")
    page.press("/", "lb")
    until("the search for members", page.fragment, "#/members?q=lb")


TESTS = [service_shows_weights_and_their_shares, state_from_before_the_start_has_no_exact_time, slash_moves_to_the_search,
         services_show_the_reason_for_each_missing_instance, list_follows_the_members_and_search_is_in_the_url,
         list_follows_reachability_without_an_event, unknown_kind_of_change_appears_with_its_word,
         changes_that_follow_others_closely_are_not_misreported, reason_of_a_drain_is_shown, version_of_a_member_is_shown,
         entries_from_before_a_restart_keep_their_times, map_groups_by_site_and_a_lost_site_has_one_notice]
