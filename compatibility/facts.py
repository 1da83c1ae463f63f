"""Facts about an interface, and their comparison with those of a release.

A fact is a line `SUBJECT: STATEMENT`. An addition to the product adds facts. A break removes one.
"""

from collections.abc import Iterable
from pathlib import Path

Sections = dict[str, set[str]]

# The one kind of fact that still holds if its list gets shorter.
REQUIRES_ONLY = ": requires only "


def requires_only(subject: str, names: Iterable[str]) -> str:
    return f"{subject}{REQUIRES_ONLY}[{' '.join(sorted(names))}]"


def read(path: Path) -> Sections:
    sections: Sections = {}
    facts: set[str] = set()
    for line in path.read_text().splitlines():
        if line.startswith("# "):
            facts = sections.setdefault(line.removeprefix("# "), set())
        elif line:
            facts.add(line)
    return sections


def text(sections: Sections) -> str:
    return "\n".join("\n".join([f"# {name}", *sorted(facts), ""]) for name, facts in sections.items() if facts)


def union(*parts: Sections) -> Sections:
    sections: Sections = {}
    for part in parts:
        for name, facts in part.items():
            sections.setdefault(name, set()).update(facts)
    return sections


def holds(fact: str, current: set[str]) -> bool:
    subject, separator, allowed = fact.partition(REQUIRES_ONLY)
    if not separator:
        return fact in current
    prefix = subject + separator
    lists = (other.removeprefix(prefix) for other in current if other.startswith(prefix))
    return any(set(required[1:-1].split()) <= set(allowed[1:-1].split()) for required in lists)


def breaks(baseline: Sections, current: Sections, equivalents: dict[str, str]) -> list[str]:
    """Describes each fact of the baseline that does not hold, with the new facts about its subject."""
    found = []
    for section, facts in baseline.items():
        present = current.get(section, set())
        added = sorted(present.difference(*baseline.values()))
        for fact in sorted(facts):
            if holds(fact, present) or (fact in equivalents and holds(equivalents[fact], present)):
                continue
            subject = fact.partition(": ")[0] + ": "
            instead = [f"\n  + {other}" for other in added if other.startswith(subject)]
            found.append(f"{section}\n  - {fact}{''.join(instead)}")
    return found
