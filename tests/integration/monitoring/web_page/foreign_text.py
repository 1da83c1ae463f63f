"""Text from other members, and from the URL, stays text."""

import json
from urllib.parse import quote

from harness import TIMEOUT, write

from .agents import PageAgent

MARKUP = "<img src=x onerror=window.attacked=1></script><script>window.attacked=1</script>"
HOSTILE = MARKUP + "\u202e\u2028\x1b"
ESCAPED = MARKUP + r"\u{202e}\u{2028}\u{1b}"
VIEWS = ["", "problems", "services", "services/web", "members", f"members/{quote(HOSTILE)}", "map", f"values/{quote(MARKUP)}",
         "activity", "send", "help"]


def hostile_member(join):
    """Each text that can have markup has it. The name of a native service or a check cannot."""
    check = {"run": f"echo '{MARKUP}'; false", "every": "500ms"}
    service = {"name": "web", "port": 80, "tags": [MARKUP], "meta": {"note": MARKUP}, "checks": [check]}
    tags = {HOSTILE: HOSTILE, "failing": HOSTILE, "__proto__": "x"}
    agent = PageAgent(HOSTILE, join, tags=tags, services=[service], event_handlers=["query=cat"])
    agent.put(MARKUP, f"{MARKUP}\u202e".encode())
    return agent


def assert_inert(page):
    found = page.script("""return [window.attacked, document.images.length, document.scripts.length,
        [...document.links].filter(link => !link.getAttribute("href").startsWith("#/")).length]""")
    assert found == [None, 0, 1, 0], found


def hostile_text_stays_text(page):
    hostile = hostile_member(PageAgent("lb-1"))
    page.open(hostile)
    hostile.request("PUT v1/local/drain")
    hostile.fire(HOSTILE, f"{HOSTILE}\n\ndata: x".encode())
    hostile.fire("bytes", b"\xff\x00")

    page.go("send")
    page.fill("Query name", MARKUP)
    page.fill("Query payload", MARKUP + "\u202e")
    page.submit("Timeout (s)", str(TIMEOUT))
    page.activate("Send to all")

    for view, selector, text in [
        ("send", "tbody tr", rf"{ESCAPED} ok {MARKUP}\u{{202e}}"),
        ("send", "tbody tr", "lb-1 failed the node has no handler"),
        ("", "#agent", ESCAPED),
        ("", ".problems .name", ESCAPED),
        ("", "[data-problem]", MARKUP),
        ("services", ".problems .detail", MARKUP),
        ("services/web", "td:nth-child(6)", f"{MARKUP} note={MARKUP}"),
        ("services/web", "td .detail", MARKUP),
        ("members", "td .cause", f"Member check {ESCAPED}"),
        ("members", "td .tag", f"{ESCAPED}={ESCAPED}"),
        ("members", "td .tag", "__proto__=x"),
        (f"members/{quote(HOSTILE)}", "h1", f"{ESCAPED} failing"),
        (f"map?group=tag:{quote(HOSTILE)}", ".group", f"{ESCAPED} 1 {ESCAPED}"),
        ("map?group=tag:__proto__", ".group h3", "no __proto__ 1"),
        (f"values/{quote(MARKUP)}", ".key", MARKUP),
        (f"values/{quote(MARKUP)}", ".value", MARKUP + r"\u{202e}"),
        ("activity", "li", f"Event {ESCAPED} {ESCAPED} data: x"),
        ("activity", "li", "bytes binary, base64: /wA="),
        ("activity", "li", f"{ESCAPED} sent the query '{MARKUP[:20]}"),
        ("send", "li", f"Query {MARKUP} from {ESCAPED}"),
        ("activity", "li", f"{ESCAPED} drained"),
        ("activity", "li", f"{ESCAPED} updated"),
    ]:
        page.go(view)
        page.shows(selector, text)
        assert_inert(page)

    # The Content-Security-Policy is the second defence.
    assert page.script("try { document.createElement('p').innerHTML = 'x' } catch { return true }")
    assert all("TrustedHTML" in entry["message"] for entry in page.driver.get_log("browser"))


def free_names_stay_text(page):
    service = {"name": HOSTILE, "id": f"?#{HOSTILE}", "address": f"http://{HOSTILE}", "tags": ["", ""], "check": {"ttl": "10m"}}
    write("consul.d/service.json", json.dumps({"service": service}))
    page.open(PageAgent("lb-1", consul_config_dir="consul.d"))

    for view, selector, text in [
        ("", ".service h3", ESCAPED),
        (f"services/{quote(HOSTILE)}", "td", f"?#{ESCAPED}"),
        ("members/lb-1", "td", f"http://{ESCAPED}"),
        ("map?group=service", ".group h3", ESCAPED),
        ("activity", "li", "lb-1"),
    ]:
        page.go(view)
        page.shows(selector, text)
        assert_inert(page)
        assert "\u202e" not in page.script("return document.body.textContent"), view


def hostile_url_stays_text(page):
    page.open(PageAgent("lb-1"))
    text = quote(HOSTILE)
    for view in "", "problems", "services", "members", "map", "values", "activity", "constructor", text:
        for subject in "", text, "%", "javascript:attacked=1":
            page.go(f"{view}/{subject}?" + "&".join(f"{name}={text}" for name in ["q", "group", "state", "in", "rows"]))
            page.shows("h1", "")
            assert_inert(page)

    page.go(f"services/{text}")
    page.shows("h1", ESCAPED)
    page.check_console("v1/kv-history.* status of 40[04]")


TESTS = [hostile_text_stays_text, free_names_stay_text, hostile_url_stays_text]
