"""The page offers only what the token and the agent's role allow, and says how to get the rest."""

import json
from pathlib import Path
from urllib.parse import quote

from harness import run, start, until

from .agents import PageAgent
from .browser import Page
from .foreign_text import ESCAPED, HOSTILE, assert_inert
from .on_call import WEB, start_admin

RPC_AUTH = "secret-0123456789"
# A limited token gets no events, and a changed token loses its connections.
REFUSED = "v1/events .* 403|net::ERR_"


class TokenAgent(PageAgent):
    """An agent with `rpc_auth` and a directory for its tokens."""

    def __init__(self, name: str, join: PageAgent | None = None, **config) -> None:
        super().__init__(name, join, rpc_auth=RPC_AUTH, **config)

    @property
    def config_file(self) -> Path:
        return Path(f"{self.label}.d/agent.json")

    def launch(self, flags: str = "") -> None:
        self.write_config()
        self.process = start(self.label, f"{self.program} agent -config-dir={self.config_file.parent} {flags}")

    def as_root(self, arguments: str) -> str:
        return run(f"{self.program} {arguments} -config-dir={self.config_file.parent}").strip()


def start_member(admin: PageAgent, name: str = "web-1") -> TokenAgent:
    """Its role allows the service `web`, and nothing else."""
    invitation = json.loads(admin.command(f"invite {name} -role=web"))
    return TokenAgent(name, admin, services=[WEB], **invitation)


def log_in(page: Page, agent: TokenAgent, secret: str, view: str) -> None:
    page.open(agent, view, "Not connected")
    page.submit("Token", secret)
    page.shows("#connection", "Live")


def offers(page: Page, *names: str) -> None:
    """Waits until these are all the buttons of the view."""
    script = "return [...document.querySelectorAll('main button')].map(it => it.ariaLabel ?? it.innerText)"
    until("the buttons", lambda: page.script(script), list(names))


def advises(page: Page, *commands: str) -> None:
    page.lists(*commands, selector=".grant code")


def follow_advice(page: Page, agent: TokenAgent, admin: PageAgent | None = None) -> None:
    for command in page.texts(".grant code"):
        (agent.as_root if command.startswith("serf token") else admin.command)(command.removeprefix("serf "))


def token_without_rights_is_offered_nothing(page: Page) -> None:
    agent = TokenAgent("lb-1", services=[WEB])
    gone = PageAgent("web-1", agent)
    gone.command("leave")
    for value in b"on", b"off":
        agent.put("flag", value)
    log_in(page, agent, agent.as_root("token add alice '-read-value=*'"), "")

    extend = "serf token add alice -extend"
    for view, *commands in [("members/lb-1", f"{extend} -drain=lb-1"), ("services/web", f"{extend} -drain=lb-1"),
                            ("members/web-1", "rpc_auth"), ("values", f"{extend} -value=KEY"),
                            ("send", f"{extend} -query=NAME", f"{extend} -event=NAME"), ("values/flag", f"{extend} -value=flag")]:
        page.go(view)
        advises(page, *commands)
        assert not page.count("main button, main form") and "Actions" not in page.texts("th"), view
    page.shows(".versions", "on")
    offers(page)

    page.activate("Log out")
    page.shows("#connection", "Not connected")
    page.submit("Token", RPC_AUTH)
    page.shows("#connection", "Live")
    page.go("members/web-1")
    offers(page, "Remove web-1")
    assert not page.count(".grant")
    page.check_console(REFUSED)


def drains_are_offered_for_the_members_and_services_of_the_token(page: Page) -> None:
    agent = TokenAgent("lb-1", services=[WEB | {"id": "blue"}, {"name": "api", "port": 81}])
    for name in "db-1", "web-1":
        PageAgent(name, agent, services=[WEB])
    log_in(page, agent, agent.as_root("token add alice '-drain=web-*' -service=WEB"), "services/web")

    page.lists("db-1", "lb-1 blue", "web-1")
    offers(page, "Weight of blue on lb-1", "Drain blue on lb-1", "Weight of web on web-1", "Drain web on web-1")
    advises(page, "serf token add alice -extend -drain=db-1")
    page.activate("Weight of web on web-1")
    page.submit("New weight", "3")
    page.shows(".status", "The weight is now 3.")

    # The right for a service does not end the drain of its member.
    page.go("members/lb-1")
    offers(page, "Weight of blue on lb-1", "Drain blue on lb-1")
    agent.request("PUT v1/local/drain")
    page.shows(".grant", "To end this member's drain", "-drain=lb-1 as root on lb-1")
    offers(page, "Weight of blue on lb-1")
    page.check_console(REFUSED)


def advice_brings_the_drain_without_a_reload(page: Page) -> None:
    admin = start_admin("ops-1")
    agent = start_member(admin)
    log_in(page, agent, agent.as_root("token add alice -drain=web-1"), "members/web-1")
    offers(page, "Drain web-1", "Weight of web on web-1", "Drain web on web-1")

    page.go("members/ops-1")
    advises(page, "serf token add alice -extend -drain=ops-1", "serf trust role web -add -maintain=ops-1")
    follow_advice(page, agent, admin)
    offers(page, "Drain ops-1")
    page.activate("Drain ops-1")
    page.submit("Reason (optional)", "disk")
    page.shows(".status", "Drained.")

    # An open form loses its button too.
    page.shows("button", "End drain")
    page.activate("End drain of ops-1")
    admin.command("trust role web -force -service=web")
    offers(page, "Cancel")
    page.shows(".dialog .grant", "serf trust role web -add -maintain=ops-1 on an admin machine")
    page.check_console(REFUSED)


def values_need_the_token_and_the_role(page: Page) -> None:
    admin = start_admin("ops-1")
    admin.command("trust role web -add '-value=app/*' -value=motd")
    for key in "app/a", "app/b", "motd":
        admin.put(key, b"1")
    admin.put("app/a", b"2")
    agent = start_member(admin)
    log_in(page, agent, agent.as_root("token add alice '-read-value=*' '-value=app/a*' -value=db"), "values/app%2Fa")
    page.shows(".value", "2")
    page.shows(".actions", "Edit", "Delete")
    assert not page.count(".grant")

    page.go("values/app%2Fb")
    advises(page, "serf token add alice -extend -value=app/b")
    offers(page, "New value")

    page.activate("New value")
    page.fill("Key", "db")
    advises(page, "serf trust role web -add -value=db")
    offers(page, "New value", "Cancel")
    page.fill("Key", "app/another")
    page.activate("Save")
    page.shows(".status", "Saved.")
    page.activate("Edit")
    page.fill("Value", "2")
    page.activate("Save")
    offers(page, "New value", "Edit", "Delete", "Restore version 1")

    # No key is left that both allow.
    admin.command("trust role web -force -service=web -value=motd")
    offers(page)
    page.check_console(f"{REFUSED}|kv-history.* 404")


def events_and_queries_need_the_token_and_the_role(page: Page) -> None:
    admin = start_admin("ops-1")
    admin.command("trust role web -add '-query=*'")
    agent = start_member(admin)
    log_in(page, agent, agent.as_root("token add alice '-query=*' -event=deploy"), "send")
    offers(page, "Send query")
    advises(page, "serf trust role web -add -event=NAME")

    admin.command("trust role web -add '-event=*'")
    offers(page, "Send query", "Fire event")
    assert page.count("input[placeholder=deploy]")
    page.fill("Query name", "_serf_ping")
    page.fill("Event name", "reboot")
    offers(page)
    advises(page, "rpc_auth", "serf token add alice -extend -event=reboot")

    page.submit("Event name", "deploy")
    page.activate("Send to all")
    page.shows(".status", 'Fired "deploy"')
    page.check_console(REFUSED)


def versions_of_services_are_not_offered_as_values(page: Page) -> None:
    agent = TokenAgent("lb-1", services=[WEB])
    agent.command(f"services minimum -rpc-auth={RPC_AUTH} web 1")
    log_in(page, agent, agent.as_root("token add alice '-value=*'"), f"values/{quote('_serf_service/minimum/web', safe='')}")
    advises(page, "rpc_auth")
    offers(page, "New value")
    page.check_console(f"{REFUSED}|v1/kv-history.*_serf_service.* 403")


def next_login_has_its_own_rights(page: Page) -> None:
    agent = TokenAgent("lb-1")
    agent.put("flag", b"on")
    alice, bob = agent.as_root("token add alice '-drain=*' '-value=*'"), agent.as_root("token add bob")
    log_in(page, agent, alice, "values/flag")
    page.shows(".value", "on")
    page.go("members/lb-1")
    offers(page, "Drain lb-1")

    # Unlike "Log out", this leads to the login without a reload.
    agent.as_root("token remove alice")
    page.shows("#connection", "Not connected")
    page.script("""
        window.seen = new Set();
        new MutationObserver(() => document.querySelectorAll("button.action, .value").forEach(it => seen.add(it.innerText)))
            .observe(document.body, { childList: true, subtree: true });""")
    page.submit("Token", bob)
    advises(page, "serf token add bob -extend -drain=lb-1")
    page.go("values/flag")
    page.shows(".empty", "Values are not available", "serf token add bob -extend")
    assert page.script("return [...seen]") == []
    page.check_console(f"{REFUSED}|status of 40[13]")


def advice_has_no_name_that_a_shell_or_a_pattern_would_read(page: Page) -> None:
    agent = TokenAgent(HOSTILE)
    names = ["web-*", "a b", "it's", "$(id)"]
    for name in names:
        PageAgent(name, agent)
    log_in(page, agent, agent.as_root("token add alice"), "")

    for name in [*names, HOSTILE]:
        page.go(f"members/{quote(name, safe='')}")
        advises(page, "serf token add alice -extend -drain=MEMBER")
    page.shows(".grant", f"as root on {ESCAPED}")
    assert_inert(page)
    page.check_console(REFUSED)


TESTS = [token_without_rights_is_offered_nothing, drains_are_offered_for_the_members_and_services_of_the_token,
         advice_brings_the_drain_without_a_reload, values_need_the_token_and_the_role,
         events_and_queries_need_the_token_and_the_role, versions_of_services_are_not_offered_as_values,
         next_login_has_its_own_rights, advice_has_no_name_that_a_shell_or_a_pattern_would_read]
