"""Names, contrast and narrow screens, in all views."""

from harness import until

from .agents import PageAgent
from .foreign_text import VIEWS, hostile_member

NAMED_ROLES = ["button", "checkbox", "combobox", "form", "group", "link", "navigation", "region", "searchbox", "spinbutton",
               "table", "textbox"]
# The texts whose contrast is below the 4.5 of WCAG. A canvas paints the backgrounds over each other.
LOW_CONTRAST = """
    const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
    const luminance = colours => {
        for (canvas.fillStyle of colours) canvas.fillRect(0, 0, 1, 1);
        const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data]
            .map(byte => byte <= 10 ? byte / 3294.6 : ((byte / 255 + .055) / 1.055) ** 2.4);
        return .2126 * red + .7152 * green + .0722 * blue + .05;
    };
    const backgrounds = node => node ? [...backgrounds(node.parentElement), getComputedStyle(node).backgroundColor] : [];
    return [...document.body.querySelectorAll("*")].filter(node => {
        if (![...node.childNodes].some(child => child.nodeValue?.trim())) return false;
        const ratio = luminance([getComputedStyle(node).color]) / luminance(backgrounds(node));
        return Math.max(ratio, 1 / ratio) < 4.5;
    }).map(node => node.textContent);"""
TOO_WIDE = """return [...document.querySelectorAll("header > *, .banner, .heading, .panel, .panel > *, td")]
    .filter(node => node.getBoundingClientRect().right > document.documentElement.clientWidth + 1).map(node => node.className)"""
TOO_LOW = """return [...document.querySelectorAll("button, .counts a")]
    .filter(node => node.checkVisibility() && node.offsetHeight < 44).map(node => node.innerText)"""


def all_views_have_names_and_contrast_and_fit_a_narrow_screen(page):
    local = PageAgent("lb-1", services=[{"name": "api", "port": 9000}])
    hostile_member(local)
    web = PageAgent("web-1", local, services=[{"name": "web", "port": 80}])
    until("the service of web-1", lambda: b'"web"' in local.request("GET v1/services"))
    web.stop()
    page.open(local, "values")
    page.shows(".key-list", "<img")
    page.go("")
    page.shows(".counts", "1 failed")

    found = set()
    for view in VIEWS:
        page.go(view)
        nodes = [node for node in page.devtools("Accessibility.getFullAXTree")["nodes"] if not node["ignored"]]
        found |= {(node["role"]["value"], node.get("name", {}).get("value", "").strip()) for node in nodes}

        for scheme in "dark", "light":
            page.use_colours(scheme)
            assert page.script(LOW_CONTRAST) == [], (view, scheme, page.script(LOW_CONTRAST))
        assert page.script("return document.getAnimations().length") == 0

        for width in 320, 390, 800, 1440:
            page.resize(width, 900)
            assert page.script(TOO_WIDE) == [], (view, width, page.script(TOO_WIDE))
            assert page.script("return document.documentElement.scrollWidth <= innerWidth")
            assert width > 390 or page.script(TOO_LOW) == [], (view, width, page.script(TOO_LOW))

    wanted = {("table", "Members"), ("columnheader", "Round trip"), ("rowheader", "web-1"), ("cell", "healthy"),
              ("list", "Changes"), ("log", "Activity"), ("link", "1 failed"), ("link", "web-1: failed"),
              ("form", "Send a query"), ("checkbox", "Pause"), ("combobox", "Group by")}
    assert wanted <= found, wanted - found
    assert not [role for role in NAMED_ROLES if (role, "") in found]


TESTS = [all_views_have_names_and_contrast_and_fit_a_narrow_screen]
