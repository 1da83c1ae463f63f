"""Queries, events, shared values and drains."""

from urllib.parse import quote

from harness import until
from selenium.webdriver import Keys

from .agents import PageAgent


def query_shows_responses_of_matching_members(page):
    local = PageAgent("lb-1")
    for name, role in ("web-1", "web"), ("web-2", "webmail"):
        PageAgent(name, local, tags={"role": role}, event_handlers=["query:echo=cat"])
    page.open(local, "send")

    page.fill("Query name", "echo")
    page.fill("Query payload", "hello")
    page.submit("Only with tags", "role")
    page.shows(".status", 'Error: invalid tag "role"')
    page.fill("Only with tags", "role=web")
    page.submit("Timeout (s)", "2.5")
    page.shows(".status", "1 node reached, 1 response.")
    assert page.texts("tbody tr") == ["web-1 ok hello"]


def query_shows_exit_code_and_output_of_a_failed_handler(page):
    page.open(PageAgent("db-1", event_handlers=["query:backup=echo '<b>no space'; exit 3"]), "send")
    page.fill("Query name", "backup")
    page.submit("Timeout (s)", "2.5")
    page.shows("tbody tr", "db-1 failed exit status 3 <b>no space")
    page.shows(".status[data-state=failed]", "failed on 1 node")


def event_is_fired_or_error_is_shown(page):
    page.open(PageAgent("lb-1"), "send")
    page.fill("Event name", "deploy")
    page.submit("Event payload", "v1.2.3")
    page.shows(".timeline li", "Event deploy v1.2.3")
    page.submit("Event payload", "x" * 600)
    page.shows(".status[data-state=failed]", "512")
    page.check_console("status of 4")


def events_are_bounded_and_can_be_paused(page):
    agent = PageAgent("lb-1")
    page.open(agent, "activity")
    for number in range(210):
        agent.fire(f"flood-{number}")
    page.shows(".timeline li", "flood-209")
    assert page.count(".timeline li") == 200

    page.tab_to("Pause")
    page.press(Keys.SPACE)
    agent.fire("missed")
    page.go("send")
    page.shows(".timeline li", "Event missed")
    page.go("activity")
    assert "missed" not in page.texts(".timeline")[0]
    page.tab_to("Pause")
    page.press(Keys.SPACE)
    page.shows(".timeline li", "missed")


def values_are_browsed_and_followed(page):
    local = PageAgent("lb-1")
    other = PageAgent("lb-2", local)
    page.open(local, "values")
    page.shows(".empty", "No values yet")

    for key, value in {"flags/dark": b"on", "flags/shop/cart": b"v2", "logo": b"\xff\x00"}.items():
        other.put(key, value)
    page.lists("flags/ 2 keys", "logo binary", selector=".key-list a")
    page.activate("flags/ 2 keys")
    page.lists("dark on", "shop/ 1 key", selector=".key-list a")
    page.activate("dark on")
    page.lists("on", selector=".value")
    other.put("flags/dark", b"off")
    page.lists("off", selector=".value")
    page.shows(".body.muted", "Written by lb-2 at")

    page.fill("Search values", "V2")
    page.lists("flags/shop/cart v2", selector=".key-list a")
    page.open(local, "values/logo")
    page.shows(".value", "binary, base64: /wA=")
    assert page.texts(".actions button") == ["Delete"]


def values_are_created_edited_and_deleted(page):
    agent = PageAgent("lb-1")
    flags = 2**64 - 1
    agent.put("limit", b"10", flags)
    page.open(agent, "values/limit")
    page.shows(".value", "10")

    page.activate("Edit")
    page.fill("Value", "20\né")
    agent.put("limit", b"15", flags)
    page.shows("form [role=alert]", "has changed meanwhile")
    assert page.focused() == "Value"
    page.activate("Save")
    page.shows(".value", "20 é")
    assert agent.values() == {"limit": {"value": "20\né", "flags": flags}}

    key = "a/../b?c#d%"
    page.activate("New value")
    page.submit("Key", "limit")
    page.shows(".status", "this key exists")
    page.submit("Key", key)
    page.shows(".key", key)
    page.shows(".empty", "The value is empty")
    assert set(agent.values()) == {key, "limit"}

    page.activate("Delete")
    assert page.focused() == "Cancel"
    page.activate("Delete on all members")
    page.shows(".empty", "This key does not exist")
    until("the deletion", lambda: set(agent.values()), {"limit"})


def other_member_is_drained_with_a_reason_and_returns(page):
    name, reason = "web/1?#%", "<b>disk</b> & fan+1"
    local = PageAgent("lb-1")
    other = PageAgent(name, local, data_dir="", services=[{"name": "web", "port": 80}])
    page.open(local, f"members/{quote(name, safe='')}")
    page.lists("web")

    page.activate(f"Drain {name}")
    assert page.focused() == "Reason (optional)"
    page.submit("Reason (optional)", "x" * 201)
    page.shows(".status[data-state=failed]", "200")
    page.check_console("status of 400")

    # An update keeps the input and the focus.
    page.fill("Reason (optional)", reason)
    other.request("PUT v1/local/services/api", {"name": "api", "port": 9000})
    page.shows("tbody th", "api")
    page.press(Keys.ENTER)
    page.shows(".status", "Drained. Warning:", "restart")
    page.shows("[aria-label=Reasons]", f"Member drained {reason} (from lb-1)")
    until("the focus", page.focused, f"End drain of {name}")

    page.press(Keys.ENTER)
    assert page.focused() == "Cancel"
    page.activate("End drain now")
    page.shows(".status", "Drain ended.")
    page.shows("h1", f"{name} healthy")
    page.activate("Close")
    assert page.focused() == f"Drain {name}" and not page.texts("form")


def one_service_is_drained_with_a_reason_and_returns(page):
    local = PageAgent("lb-1")
    other = PageAgent("web-1", local, services=[{"name": "web", "id": "web-a", "port": 80}, {"name": "api", "port": 9000}])
    page.open(local, "services/web")
    page.lists("web-1 web-a")

    page.activate("Drain web-a on web-1")
    page.shows(".dialog", "This leaves web with no available instance.")
    page.submit("Reason (optional)", "upgrade")
    page.shows("tbody tr", "Service drained upgrade (from lb-1)")
    until("the focus", page.focused, "End drain of web-a on web-1")
    page.go("map")
    page.shows(".tile", "web-a drained")
    page.go("members/web-1")
    page.shows("tbody tr", "api passing")

    # The drain of the member does not hide that of the service.
    other.request("PUT v1/local/drain")
    page.shows("[aria-label=Reasons]", "Member drained", "Service web-a drained upgrade")
    page.shows("tbody tr", "api drained", "End member drain")
    page.activate("End drain of web-a on web-1")
    page.activate("End drain now")
    page.shows(".status", "Drain ended.")
    until("the focus", page.focused, "End member drain of web-1")

    page.press(Keys.ENTER)
    page.activate("End drain now")
    page.shows("tbody tr", "web-a passing")


TESTS = [query_shows_responses_of_matching_members, query_shows_exit_code_and_output_of_a_failed_handler,
         event_is_fired_or_error_is_shown, events_are_bounded_and_can_be_paused,
         values_are_browsed_and_followed, values_are_created_edited_and_deleted,
         other_member_is_drained_with_a_reason_and_returns, one_service_is_drained_with_a_reason_and_returns]
