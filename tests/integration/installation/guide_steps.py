"""Reads a page of the manual as steps for the machines of docs/three-machines.md.

| on the page | step |
|---|---|
| **On `web-1` and `web-2`**, **on all machines** | selects the machines, until the next heading |
| **Cut the power of**, **Shut down**, **Switch on** or **Change the address of**, with names of machines | an `Action` |
| **Create `web-4`**, **Save an image of `web-4`**, **Create `web-5` from the image**, **Clone `web-5` as `web-6`** | an `Action` |
| a block after "`/PATH`:", or after "Add to `/PATH`:" | saves that file, or appends to it |
| an `sh` block | runs once |
| a `console` block | repeats each command until it prints what the page shows |
| `SECRET`, `HASH` in an `sh` block | the latest secret of a token that a block has printed, or the latest hash for `-metrics` |
"""

import re
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
NAMES = ["web-1", "web-2", "web-3"]
PART = re.compile(
    r"(?:(?P<append>Add to\s)?`(?P<path>/[^`\n]+)`:\n\n)?^(?P<fence> *(?:```|~~~))(?P<language>[^\n]*)\n(?P<code>.*?)^(?P=fence)"
    r"|\*\*(?P<bold>.+?)\*\*|^#+ (?P<heading>[^\n]+)", re.DOTALL | re.MULTILINE)
VERB = re.compile(r"Cut the power|Shut down|Switch on|Change the address|Create|Save an image|Clone")


@dataclass
class Action:
    place: str
    heading: str
    machines: list
    verb: str
    text: str


@dataclass
class Block:
    place: str
    heading: str
    machines: list
    language: str
    text: str
    path: str | None
    appends: bool


def steps(page, not_run):
    """The steps of a page. `not_run` has the beginnings of the blocks to leave out; any other block must be a step."""
    text = page.read_text()
    found, selected, unused = [], [], set(not_run)
    heading = ""
    for part in PART.finditer(text):
        line = text.count("\n", 0, part.start()) + 1
        place = f"{page.name}:{line}"

        if part["heading"]:
            heading, selected = part["heading"], []
        elif part["bold"]:
            bold = " ".join(part["bold"].split())
            named = NAMES if "all machines" in bold else list(dict.fromkeys(re.findall(r"`((?:web|ci)-\d)[`.]", bold)))
            if bold.lower().startswith("on "):
                selected = named
            elif named:
                verb = VERB.match(bold.capitalize())
                assert verb, f"{place}: unknown action: {bold}"
                found.append(Action(place, heading, named, verb[0], bold))
        elif listed := {beginning for beginning in unused if part["code"].lstrip().startswith(beginning)}:
            unused -= listed
        else:
            assert selected, f"{place}: the block has no machine; name one in bold, or list the block with a reason"
            assert part["path"] or part["language"] == "sh" or (part["language"] == "console" and part["code"].startswith("$ ")), \
                f"{place}: the block is no file and no command; name its file, or list it with a reason"
            found.append(Block(place, heading, selected, part["language"], part["code"], part["path"], bool(part["append"])))

    assert not unused, f"{page.name} has no block that begins with {unused}"
    assert found, f"{page.name} has no step"
    return found


def sections(page):
    """The steps of a page by their heading."""
    return {heading: list(section) for heading, section in groupby(page, lambda step: step.heading)}


def split_at(section, beginning):
    """The steps before the one that has this beginning, that step, and the steps after it."""
    [index] = [index for index, step in enumerate(section) if step.text.startswith(beginning)]
    return section[:index], section[index], section[index + 1:]


def first_cluster():
    """The steps of docs/three-machines.md until it breaks two machines."""
    return split_at(steps(DOCS / "three-machines.md", {}), "systemctl stop nginx")[0]


def first_cluster_without_dns():
    """For machines without a resolver. The page's `console` blocks would look up names."""
    return [replace(step, text=step.text.replace(" -dns", "")) for step in first_cluster() if step.language == "sh"]


def debian_packages(pages):
    """The packages of Debian that these pages install."""
    lines = [line for page in pages for step in page for line in re.findall(r"apt install ([^#\n]*)", step.text)]
    return {word for line in lines for word in line.split() if word[0].isalnum()}
