"""Finds the public paths of the items in rustdoc's JSON, across re-exports and crates."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from rust_types import tagged

# Well-known names, which facts show without their path.
PRELUDE = {
    "std::option::Option", "std::result::Result", "std::vec::Vec", "std::string::String", "std::boxed::Box",
    "std::clone::Clone", "std::marker::Copy", "std::marker::Send", "std::marker::Sync", "std::marker::Unpin",
    "std::marker::Sized", "std::default::Default", "std::fmt::Debug", "std::fmt::Display", "std::cmp::PartialEq",
    "std::cmp::Eq", "std::cmp::PartialOrd", "std::cmp::Ord", "std::hash::Hash", "std::convert::From",
    "std::convert::Into", "std::convert::AsRef", "std::panic::UnwindSafe", "std::panic::RefUnwindSafe",
}  # fmt: skip


@dataclass(frozen=True)
class Item:
    """An item of a published crate."""

    crate: str
    id: int


class Paths:
    """The items of all published crates, each with its public paths and one name.

    The name is the path that the baseline uses, as long as that path exists. Neither a move nor a new path changes it.
    The items of an internal crate have only the paths under which other crates export them.
    """

    def __init__(self, crates: dict[str, Any], baseline_names: set[str], internal: set[str]) -> None:
        self.crates = crates
        self.baseline_names = baseline_names
        self.definitions = {
            (summary["kind"], *summary["path"]): Item(crate, int(id_))
            for crate, description in crates.items()
            for id_, summary in description["paths"].items()
            if summary["crate_id"] == 0 and id_ in description["index"]
        }
        # A text stands for an item of another project.
        self.paths: dict[Item | str, list[str]] = defaultdict(list)
        # The paths that lead through a `#[doc(hidden)]`.
        self.hidden: set[str] = set()
        for crate, description in crates.items():
            if crate not in internal:
                self.walk(Item(crate, description["root"]), crate, [])

    def json(self, item: Item) -> Any:
        return self.crates[item.crate]["index"][str(item.id)]

    def resolve(self, crate: str, id_: int) -> Item | str:
        """The item for an id in the description of a crate, or the name of an item of another project."""
        description = self.crates[crate]
        local = description["index"].get(str(id_))
        if local and local["crate_id"] == 0:
            return Item(crate, id_)
        summary = description["paths"][str(id_)]
        return self.definitions.get((summary["kind"], *summary["path"])) or self.foreign_name(summary["path"])

    def foreign_name(self, path: list[str]) -> str:
        if path[0] in self.crates:
            return f"{{{path[-1]}}}"
        if path[0] not in ["core", "alloc", "std"]:
            return "::".join(path)
        # The private modules of the standard library differ between versions of Rust.
        modules = path[1:-1] if path[1] == "collections" else path[1:-1][:1]
        name = "::".join(["std", *modules, path[-1]])
        return path[-1] if name in PRELUDE else name

    def name(self, item: Item | str) -> str:
        if isinstance(item, str):
            return item

        # An item can be part of a signature without having a public path.
        unnameable = f"{{{self.json(item)['name']}}}"
        paths = self.paths.get(item, [])
        names = [*sorted(paths, key=lambda path: (crate_of(path) != item.crate, path.count("::"), path)), unnameable]
        return next((name for name in names if name in self.baseline_names), names[0])

    def walk(self, item: Item | str, path: str, ancestors: list[Item]) -> None:
        self.paths[item].append(path)
        if isinstance(item, Item) and "module" in self.json(item)["inner"] and item not in ancestors:
            for name, child, is_hidden_export in self.exports(item, []):
                if is_hidden_export or path in self.hidden or (isinstance(child, Item) and is_hidden(self.json(child))):
                    self.hidden.add(f"{path}::{name}")
                self.walk(child, f"{path}::{name}", [*ancestors, item])

    def exports(self, parent: Item, importers: list[Item]) -> Iterator[tuple[str, Item | str, bool]]:
        """The public names in a module, or the variants of an enum. Each comes with its item, and whether it is hidden here."""
        kind, content = tagged(self.json(parent)["inner"])
        names = set()
        globs = []
        for id_ in content["items" if kind == "module" else "variants"]:
            child = self.json(Item(parent.crate, id_))
            use = child["inner"].get("use")
            if kind == "module" and child["visibility"] != "public":
                continue
            if use and use["is_glob"]:
                globs.append((self.resolve(parent.crate, use["id"]), is_hidden(child)))
                continue
            name = use["name"] if use else child["name"]
            names.add(name)
            yield name, self.resolve(parent.crate, use["id"] if use else id_), is_hidden(child)

        for source, is_hidden_glob in globs:
            if isinstance(source, Item) and source not in importers:
                exports = self.exports(source, [*importers, parent])
                yield from ((name, item, hidden or is_hidden_glob) for name, item, hidden in exports if name not in names)


def is_hidden(entry: Any) -> bool:
    return {"other": "#[doc(hidden)]"} in entry["attrs"]


def crate_of(path: str) -> str:
    return path.partition("::")[0]
