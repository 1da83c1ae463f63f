"""The page behind nginx, with the block of the manual."""

import socket
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.request import Request

from harness import HTTP, TIMEOUT, start, until

from .agents import CLEANUP, PageAgent, example
from .browser import PROXY_HOST

BLOCK = example("reference/web-ui.md", "nginx")
ODD_KEY = "x/../../../../y//z +%"


class Nginx:
    def __init__(self, agent, block=BLOCK, allowed="127.0.0.0/8"):
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        self.url = f"http://{PROXY_HOST}:{self.port}/serf/"

        block = block.replace("127.0.0.1", agent.ip).replace("10.0.0.0/24", allowed)
        folders = " ".join(f"{name}_temp_path nginx;" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        Path("nginx.conf").write_text(f"""daemon off; master_process off; pid nginx.pid; events {{}}
            http {{ access_log off; {folders} server {{ listen 127.0.0.1:{self.port}; {block} }} }}""")
        process = CLEANUP.enter_context(start("nginx", 'nginx -e stderr -p "$PWD" -c nginx.conf'))
        CLEANUP.callback(process.kill)
        until("the start of nginx", lambda: bool(self.status("GET healthz")))

    def status(self, line, **headers):
        method, path = line.split(" ")
        request = Request(f"http://127.0.0.1:{self.port}/serf/{path}", headers=headers, method=method)
        try:
            with HTTP.open(request, timeout=TIMEOUT) as response:
                return response.status
        except HTTPError as error:
            return error.code


def create_value(page, key):
    page.go("values")
    page.shows("button", "New value")
    page.activate("New value")
    page.submit("Key", key)
    page.shows(".status", "Saved.")


def nginx_without_a_token_only_reads(page):
    agent = PageAgent("lb-1")
    agent.put("flag", b"on")
    assert Nginx(agent, allowed="10.0.0.0/24").status("GET v1/kv") == 403

    nginx = Nginx(agent)
    for line in "PUT v1/kv/new", "DELETE v1/kv/flag", "PUT v1/local/drain", "PATCH v1/local/tags", "POST v1/queries", "GET v1/kv/flag":
        assert nginx.status(line) == 403, line

    page.open(nginx)
    page.shows("header", "read-only")
    agent.request("PUT v1/local/services/web", {"name": "web", "port": 80})
    agent.fire("deploy")
    page.shows(".service", "web 1 of 1")
    page.shows(".timeline li", "sent the event 'deploy'")
    page.go("values/flag")
    page.shows(".empty", "Values are not available", "rpc_auth")
    assert not page.texts("button, #exposed")

    agent.stop()
    page.shows("#stale", "the proxy responds with the status 502")
    agent.start()
    page.shows("#connection", "Live")
    page.check_console("status of 502|v1/kv.* 403|net::ERR_")


def nginx_with_a_token_writes(page):
    agent = PageAgent("rack/lb-1", rpc_auth="secret-0123456789")
    nginx = Nginx(agent)
    assert [nginx.status("PUT v1/kv/new"), nginx.status("GET v1/kv")] == [401, 401]
    assert nginx.status("PUT v1/kv/a%2F..%2Fb", Authorization=f"Bearer {agent.token}") == 200

    page.open(nginx, "members/rack/lb-1", "Not connected")
    page.submit("Token", agent.token)
    page.shows("button", "Drain")
    page.script("document.querySelector('button.action').click()")
    page.activate("Drain now")
    page.shows("[aria-label=Reasons]", "Member drained")

    create_value(page, ODD_KEY)
    assert set(agent.values()) == {"a/../b", ODD_KEY}
    page.go("send")
    page.submit("Event name", "deploy")
    page.shows(".timeline li", "Event deploy")


def nginx_takes_a_password_from_the_url(page):
    Path("passwords").write_text("wall:{PLAIN}screen\n")
    nginx = Nginx(PageAgent("lb-1"), f"auth_basic serf; auth_basic_user_file passwords; {BLOCK}")
    assert nginx.status("GET v1/kv") == 401

    page.open(SimpleNamespace(url=nginx.url.replace("//", "//wall:screen@")), "members")
    page.lists("lb-1")
    page.fill("Search members", "nothing")
    page.lists()


def nginx_with_its_defaults_causes_a_warning(page):
    agent = PageAgent("lb-1")
    nginx = Nginx(agent, "location /serf/ { proxy_pass http://127.0.0.1:7374/; }")
    page.open(nginx)
    page.shows("#exposed", "accepts writes", "Host: proxy.localhost")

    # This proxy decodes and shortens paths.
    page.open(SimpleNamespace(url=nginx.url.replace(PROXY_HOST, "127.0.0.1")))
    create_value(page, "x/../y")
    assert set(agent.values()) == {"x/../y"}


TESTS = [nginx_without_a_token_only_reads, nginx_with_a_token_writes, nginx_takes_a_password_from_the_url,
         nginx_with_its_defaults_causes_a_warning]
