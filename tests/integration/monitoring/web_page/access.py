"""The token, the connection to the agent, and the warnings."""

import signal
import socket
from pathlib import Path

from harness import until

from .agents import KEY, PageAgent

SET_HIDDEN = """
    Object.defineProperty(document, "hidden", { value: arguments[0], configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));"""
RECORD_TITLES = """
    window.titles = [];
    new MutationObserver(() => titles.push(document.title)).observe(document.querySelector("title"), { childList: true });"""
RECORD_REQUESTS = """
    window.requests = [];
    const original = fetch;
    window.fetch = (url, options) => (requests.push(url.pathname.slice(1)), original(url, options));"""


def public_listener_is_read_only(page):
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        print("skipped: public_listener_is_read_only: it needs a network namespace")
        return "not run"
    agent = PageAgent("public-1", http_addr="0.0.0.0:7374", services=[{"name": "web", "port": 80}])
    agent.command("kv put flag on")

    page.open(agent, "members")
    page.lists("public-1")
    page.go("send")
    page.shows(".empty", "read-only", "rpc_auth")
    assert not page.texts("form")
    page.go("values/flag")
    page.shows(".value", "on")
    assert not page.texts("button")
    page.go("members/public-1")
    page.shows(".heading", "read-only", "rpc_auth")
    page.lists("web")
    assert not page.texts("button")

    agent.command("services register -name=api -port=81 -tcp=127.0.0.1:1 -every=200ms")
    for view, place in ("", "[data-problem=service-failing]"), ("services/api", "[aria-label=Instances]"):
        page.go(view)
        page.shows(place, "This page hides the error", "serf checks public-1")
        assert "refused" not in "".join(page.texts("main"))


def token_is_required_and_kept_only_by_the_tab(page):
    token = "sécret-0123456789"
    page.open(PageAgent("vault-1", rpc_auth=token), "members", "Not connected")
    assert page.focused() == "Token" and not page.texts("nav, table")
    page.submit("Token", "wrong")
    page.shows(".status", "wrong token")
    page.submit("Token", token)
    page.lists("vault-1")

    page.shows("#connection", "Live")
    page.go("send")
    page.submit("Event name", "unseal")
    page.shows(".timeline li", "Event unseal")
    assert "0123456789" not in page.script("return JSON.stringify([location, localStorage, history.state, document.cookie,"
                                           " performance.getEntries().map(entry => entry.name)])")

    page.driver.refresh()
    page.shows("#connection", "Live")
    page.activate("Log out")
    page.shows("#connection", "Not connected")
    assert page.script("return sessionStorage.length") == 0
    page.check_console("status of 401")


def page_reconnects_after_restart(page):
    agent = PageAgent("solo-1")
    page.open(agent, "members")
    agent.stop()
    page.shows("[role=alert]", "The data is stale")
    page.lists("solo-1")

    agent.start()
    page.shows("#connection", "Live")
    assert not page.texts("#stale")
    agent.fire("back")
    page.go("send")
    page.shows(".timeline li", "Event back")
    page.go("activity")
    page.shows(".timeline li", "Events may be missing")
    page.check_console("net::ERR_")


def page_is_stale_while_its_agent_hangs(page):
    agent = PageAgent("solo-1")
    page.open(agent)
    # The state lasts only until the request times out.
    page.script(RECORD_TITLES)
    agent.process.send_signal(signal.SIGSTOP)
    page.shows("#stale", "The data is stale: the last update was at")
    assert page.script("return titles.some(title => title.startsWith('Stale'))")
    assert page.count("main[data-stale]") and page.texts("#connection") != ["Live"]

    agent.process.send_signal(signal.SIGCONT)
    page.shows("#connection", "Live")
    assert not page.count("#stale, main[data-stale]")


def four_visible_windows_stay_current(page):
    agent = PageAgent("lb-1")
    first = page.driver.current_window_handle
    windows = []
    for _ in range(4):
        page.driver.switch_to.new_window("window")
        windows.append(page.driver.current_window_handle)
        page.open(agent)
        page.script(RECORD_TITLES)

    agent.request("PUT v1/local/services/web", {"name": "web", "port": 80})
    agent.put("flag", b"on")
    for window in windows:
        page.driver.switch_to.window(window)
        page.shows(".service", "web 1 of 1")
        page.go("values")
        page.shows(".key-list", "flag on")
        assert "Disconnected" not in page.script("return titles.join()")

    for window in windows[1:]:
        page.driver.switch_to.window(window)
        page.driver.close()
    page.driver.switch_to.window(windows[0])
    page.go("send")
    until("events in the last window", lambda: agent.fire("back") or "Event back" in str(page.texts(".timeline li")))
    page.driver.close()
    page.driver.switch_to.window(first)


def idle_page_reads_no_members_and_hidden_tab_does_not_poll(page):
    agent = PageAgent("lb-1")
    page.open(agent)
    page.shows("h1", "All members are healthy")
    page.script(RECORD_REQUESTS)
    until("three polls", lambda: page.script("return requests").count("v1/summary") >= 3)
    assert "v1/members" not in page.script("return requests")

    # The length of four polls passes. The poll that was running can still read the lists without a revision.
    page.script(SET_HIDDEN, True)
    page.script("requests.length = 0")
    agent.fire("unseen")
    page.driver.execute_async_script("setTimeout(arguments[0], 2000)")
    assert set(page.script("return requests")) <= {"v1/history", "v1/problems", "v1/rights"}

    page.script(SET_HIDDEN, False)
    agent.request("PUT v1/local/services/web", {"name": "web", "port": 80})
    page.shows(".service", "web 1 of 1")
    page.go("send")
    page.shows(".timeline li", "Event unseen")


def many_tabs_leave_connections_free(page):
    agent = PageAgent("lb-1", services=[{"name": "web", "port": 80}])
    first = page.driver.current_window_handle
    for _ in range(7):
        page.driver.switch_to.new_window("tab")
        page.open(agent)
        page.shows(".service", "web 1 of 1")
        # The driver keeps all its tabs visible.
        page.script(SET_HIDDEN, True)

    for tab in set(page.driver.window_handles) - {first}:
        page.driver.switch_to.window(tab)
        page.driver.close()
    page.driver.switch_to.window(first)


def warning_shows_that_plain_messages_are_possible(page):
    page.open(PageAgent("plain"))
    page.shows("#encryption", "not encrypted", "serf keygen")
    page.open(PageAgent("partial", encrypt_key=KEY, gossip={"gossip_verify_incoming": False}))
    page.shows("#encryption", "still allows unencrypted messages", "gossip_verify_incoming")
    page.open(PageAgent("encrypted", encrypt_key=KEY))
    page.shows("header", "encrypted")
    assert not page.texts("#encryption")


def warning_names_a_failing_template(page):
    Path("list.j2").write_text("text")
    page.open(PageAgent("lb-1", templates=[{"from": "list.j2", "to": "<b>list", "check": "false"}]))
    page.shows("[data-problem=template-failing]", "<b>list fails")
    assert "<b>list" not in str(page.texts(".banner"))
    page.go("members")
    page.shows(".banner", "<b>list fails", "Its check rejects", "serf doctor")


def agent_without_its_cluster_does_not_look_like_an_empty_one(page):
    seed = PageAgent("web-1", services=[{"name": "web", "port": 80}])
    seed.stop()
    page.open(PageAgent("lb-1", retry_join=[seed.ip], retry_interval="1s"), "members")
    page.shows("#incomplete", "does not know its cluster yet")
    page.go("")
    page.shows("h1", "Waiting for the cluster")
    page.shows(".empty", "Services are not known yet")
    page.go("values")
    page.shows(".empty", "Values are not available", "not caught up")

    seed.start()
    page.shows(".empty", "No values yet")
    page.go("")
    page.shows(".service", "web 1 of 1")
    assert not page.texts("#incomplete")
    page.check_console("v1/kv .* 503")


TESTS = [public_listener_is_read_only, token_is_required_and_kept_only_by_the_tab, page_reconnects_after_restart,
         page_is_stale_while_its_agent_hangs, four_visible_windows_stay_current,
         idle_page_reads_no_members_and_hidden_tab_does_not_poll,
         many_tabs_leave_connections_free, warning_shows_that_plain_messages_are_possible,
         warning_names_a_failing_template, agent_without_its_cluster_does_not_look_like_an_empty_one]
