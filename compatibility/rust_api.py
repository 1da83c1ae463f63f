"""States the public API of the published crates as facts."""

import json
import re
import subprocess
from collections.abc import Iterator
from itertools import filterfalse
from pathlib import Path
from typing import Any

import rustdoc_json
from facts import Sections, requires_only
from rust_paths import Item, Paths, crate_of, is_hidden
from rust_types import Scope, tagged

NO_FEATURES = "no features"
ALL_FEATURES = "all features"
MANIFESTS = "manifests"
SAME_AS = ": same as "
# Callers cannot rely on these traits: they are unstable, internal to a derive macro, or useless as a bound.
IGNORED_TRAITS = re.compile(r"std::\w+::(Freeze|UnsafeUnpin|StructuralPartialEq|TrivialClone|Drop)$|\w+::__")
# The hidden field of a struct that callers build with `..default()`, and that may get more fields.
EXTENSION_FIELD = "_non_exhaustive"


def observe(workspace: Path, baseline: Sections, is_new_release: bool = False) -> Sections:
    """Returns the facts for the sections of the baseline.

    For a new release, each fact is in the first section where it holds, and hidden items have none.
    """
    command = ["cargo", "metadata", "--format-version=1", "--no-deps"]
    metadata = json.loads(subprocess.run(command, cwd=workspace, check=True, stdout=subprocess.PIPE).stdout)
    packages = [package for package in metadata["packages"] if package["publish"] != []]

    plan = feature_sets(packages, None if is_new_release else baseline)
    descriptions = rustdoc_json.describe(workspace, plan)
    complete = {crate: descriptions[crate, ALL_FEATURES] for crate in plan}
    names = {fact.partition(": ")[0] for facts in baseline.values() for fact in facts if SAME_AS not in fact}

    internal = {package["name"].replace("-", "_") for package in packages if is_internal(package)}
    packages = [package for package in packages if not is_internal(package)]

    sections = {}
    for crate, sets in plan.items():
        if crate in internal:
            continue
        earlier: set[str] = set()
        for name in sets:
            paths = Paths(complete | {crate: descriptions[crate, name]}, names, internal)
            facts = Crate(crate, paths, skips_hidden=is_new_release).facts()
            sections[f"{crate} with {name}"] = facts - earlier if is_new_release else facts
            earlier |= facts
    mentioned = {name for facts in sections.values() for fact in facts for name in re.findall(r"(?<![:\w])(\w+)::", fact)}
    sections[MANIFESTS] = {fact for package in packages for fact in manifest_facts(package, mentioned)}
    return sections


def is_internal(package: Any) -> bool:
    return bool((package["metadata"] or {}).get("serfdom", {}).get("internal"))


def feature_sets(packages: list[Any], baseline: Sections | None) -> rustdoc_json.Plan:
    """For each library: no features, each feature alone, and all features."""
    plan = {}
    for package in packages:
        table = package["features"]
        sets: dict[str, list[str]] = {NO_FEATURES: []}
        sets |= {f"feature {name}": enabled(table, name) for name in table if name != "default"}
        for target in package["targets"]:
            if "lib" in target["kind"]:
                crate = target["name"]
                needed = {name: sets[name] for name in sets if not baseline or f"{crate} with {name}" in baseline}
                needed[ALL_FEATURES] = list(table)

                # Sets that differ only in features which the code does not name share a run of rustdoc.
                code = "".join(path.read_text() for path in Path(target["src_path"]).parent.rglob("*.rs"))
                named = set(re.findall(r'feature\s*=\s*"([^"]+)"', code))
                plan[crate] = {name: sorted(named.intersection(features)) for name, features in needed.items()}
    return plan


def enabled(table: dict[str, list[str]], feature: str) -> list[str]:
    """A feature, and all that it turns on in the same crate."""
    found = [feature]
    for name in found:
        found += [other for other in table[name] if other in table and other not in found]
    return found


def manifest_facts(package: Any, mentioned: set[str]) -> Iterator[str]:
    name = package["name"]
    for target in package["targets"]:
        if target["kind"] in [["lib"], ["bin"]]:
            yield f"package {name}: has {target['kind'][0]} {target['name']}"

    table = package["features"]
    for feature in table:
        yield f"package {name}: has feature {feature}"
        for other in {other for own in enabled(table, feature) for other in table[own]}:
            if other in table or other.startswith("serfdom"):
                yield f"package {name}: feature {feature} enables {other}"

    # The types of another major version are other types.
    for dependency in package["dependencies"]:
        version = re.match(r"\^(0\.\d+|\d+)", dependency["req"])
        is_exposed = dependency["name"].replace("-", "_") in mentioned
        if version and is_exposed and dependency["kind"] is None and "path" not in dependency:
            yield f"dependency {dependency['name']}: version {version[1]}"


class Crate:
    """Collects the facts about the paths and the trait implementations of one crate."""

    def __init__(self, name: str, paths: Paths, skips_hidden: bool) -> None:
        self.name = name
        self.paths = paths
        self.skips_hidden = skips_hidden
        # The items to describe. Those without a public path join when a fact names them.
        self.items: list[Item] = []

    def facts(self) -> set[str]:
        facts = set()
        for item in self.paths.paths:
            name, paths = self.paths.name(item), self.recorded_paths(item)
            facts |= {f"{path}{SAME_AS}{name}" for path in paths if path != name and crate_of(path) == self.name}
            if isinstance(item, Item) and crate_of(name) == self.name and paths:
                self.items.append(item)

        # These include implementations for the types of other crates.
        for entry in self.paths.crates[self.name]["index"].values():
            implementation = entry["inner"].get("impl")
            if implementation and entry["crate_id"] == 0 and not implementation["is_synthetic"]:
                facts.update(self.implementation(Item(self.name, entry["id"]), public_only=True))
        for item in self.items:
            facts.update(self.item(item))
        return facts

    def recorded_paths(self, item: Item | str) -> list[str]:
        return [path for path in self.paths.paths.get(item, []) if not (self.skips_hidden and path in self.paths.hidden)]

    def is_skipped(self, entry: Any) -> bool:
        return self.skips_hidden and is_hidden(entry)

    def scope(self, crate: str) -> Scope:
        def name_of(id_: int) -> str:
            item = self.paths.resolve(crate, id_)
            name = self.paths.name(item)
            if isinstance(item, Item) and name.startswith("{") and item not in self.items:
                self.items.append(item)
            return name

        return Scope(name_of)

    def children(self, parent: Item, ids: list[int]) -> list[Any]:
        return [self.paths.json(Item(parent.crate, id_)) for id_ in ids]

    def item(self, item: Item) -> Iterator[str]:
        name = self.paths.name(item)
        entry = self.paths.json(item)
        kind, content = tagged(entry["inner"])
        scope = self.scope(item.crate)
        if kind not in ["struct", "enum", "trait", "type_alias"]:
            yield from self.value(name, entry, scope)
            return

        scope = scope.enter(content["generics"])
        yield f"{name}: {kind}{scope.declaration(content['generics'])}{scope.where()}"
        if kind == "type_alias":
            yield f"{name}: stands for {scope.type(content['type'])}"
        elif kind == "trait":
            yield from self.trait(name, item, scope)
        else:
            own_type = name + (f"<{', '.join(scope.parameters.values())}>" if scope.parameters else "")
            parts = self.fields if kind == "struct" else self.variants
            yield from parts(name, item, scope.with_self(own_type))

        for attribute in entry["attrs"]:
            if isinstance(attribute, dict) and "repr" in attribute:
                yield f"{name}: repr {' '.join(str(value) for value in attribute['repr'].values() if value)}"
        for id_ in content.get("impls", []) + content.get("implementations", []):
            yield from self.implementation(Item(item.crate, id_), public_only=not name.startswith("{"))

    def value(self, name: str, entry: Any, scope: Scope) -> Iterator[str]:
        """An item without parts: a function, a constant, an associated type, or only a name."""
        if self.is_skipped(entry):
            return
        kind, content = tagged(entry["inner"])
        if kind == "function":
            yield f"{name}: {scope.function(content)}"
            if content["header"]["is_const"]:
                yield f"{name}: is const"
        elif kind in ["constant", "assoc_const", "static"]:
            yield f"{name}: {'static' if kind == 'static' else 'const'} {scope.type(content['type'])}"
            if kind == "constant" and content["const"]["value"]:
                yield f"{name}: is {content['const']['value']}"
        elif kind == "assoc_type":
            yield f"{name}: type [{scope.enter(content['generics']).sum(content['bounds'])}]"
        else:
            yield f"{name}: {kind}"

    def fields(self, name: str, item: Item, scope: Scope) -> Iterator[str]:
        """The fields of a struct or a variant."""
        entry = self.paths.json(item)
        shape, content = tagged(tagged(entry["inner"])[1]["kind"])
        if content is None:
            shape = "unit"
            ids = []
        elif shape == "tuple":
            ids = content
        else:
            shape = "named"
            ids = content["fields"] + ([None] if content["has_stripped_fields"] else [])

        fields = self.children(item, [id_ for id_ in ids if id_ is not None])
        for field in filterfalse(self.is_skipped, fields):
            yield f"{name}.{field['name']}: field {scope.type(field['inner']['struct_field'])}"
        if None in ids or "non_exhaustive" in entry["attrs"]:
            return
        names = sorted(field["name"] for field in fields)
        if EXTENSION_FIELD in names:
            yield f"{name}: has only public fields"
        elif not any(map(self.is_skipped, fields)):
            yield f"{name}: has exactly the {shape} fields [{', '.join(names)}]"

    def variants(self, name: str, item: Item, scope: Scope) -> Iterator[str]:
        entry = self.paths.json(item)
        variants = self.children(item, entry["inner"]["enum"]["variants"])
        is_exhaustive = "non_exhaustive" not in entry["attrs"] and not any(map(self.is_skipped, variants))
        if is_exhaustive:
            yield f"{name}: has exactly the variants [{', '.join(sorted(variant['name'] for variant in variants))}]"

        is_numbered = is_exhaustive and all(variant["inner"]["variant"]["kind"] == "plain" for variant in variants)
        number = -1
        for variant in variants:
            path = f"{name}::{variant['name']}"
            explicit = variant["inner"]["variant"]["discriminant"]
            number = int(explicit["value"]) if explicit else number + 1
            if self.is_skipped(variant):
                continue
            yield f"{path}: variant"
            yield from self.fields(path, Item(item.crate, variant["id"]), scope)
            if explicit or is_numbered:
                yield f"{path}: is {number}"

    def trait(self, name: str, item: Item, scope: Scope) -> Iterator[str]:
        trait = self.paths.json(item)["inner"]["trait"]
        yield f"{name}: extends [{scope.sum(trait['bounds'])}]"
        if trait["is_dyn_compatible"]:
            yield f"{name}: is dyn compatible"

        required = []
        for member in self.children(item, trait["items"]):
            yield from self.value(f"{name}::{member['name']}", member, scope)
            kind, content = tagged(member["inner"])
            if not content[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.append(member["name"])
        yield requires_only(name, required)

    def implementation(self, item: Item, public_only: bool) -> Iterator[str]:
        """With `public_only`, leaves out an implementation that names an item without a public path."""
        implementation = self.paths.json(item)["inner"]["impl"]
        # A blanket implementation has one fact, not one for each type.
        if implementation["blanket_impl"] or implementation["is_negative"] or self.is_skipped(self.paths.json(item)):
            return
        if public_only and "{" in self.header(implementation, item.crate):
            return

        scope = self.scope(item.crate).enter(implementation["generics"])
        own_type = scope.type(implementation["for"])
        scope = scope.with_self(own_type)
        members = self.children(item, implementation["items"])
        if not implementation["trait"]:
            for member in members:
                if member["visibility"] == "public":
                    yield from self.value(f"{own_type}::{member['name']}", member, scope)
            return

        trait = scope.path(implementation["trait"])
        if IGNORED_TRAITS.match(trait):
            return
        yield f"{own_type}: impl {trait}{scope.where()}"
        for member in members:
            if associated := member["inner"].get("assoc_type"):
                value = scope.enter(associated["generics"]).type(associated["type"])
                yield f"{own_type}: impl {trait} has {member['name']} = {value}"

    def header(self, implementation: Any, crate: str) -> str:
        """The type and the trait of an implementation. Unlike `scope`, this adds no item to describe."""
        def name_of(id_: int) -> str:
            item = self.paths.resolve(crate, id_)
            return "{}" if isinstance(item, Item) and not self.recorded_paths(item) and self.skips_hidden else self.paths.name(item)

        scope = Scope(name_of)
        return scope.type(implementation["for"]) + (scope.path(implementation["trait"]) if implementation["trait"] else "")
