"""Writes the types, bounds and signatures of rustdoc's JSON as text.

Spellings with the same meaning give the same text: `Self` or the type's name, a bound at the parameter or after `where`,
and any names of parameters.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

# Aliases of the standard library. Each replaces `{}` by its arguments.
STANDARD_ALIASES = {"std::io::Result": "Result<{}, std::io::Error>", "std::fmt::Result": "Result<(), std::fmt::Error>"}


def tagged(value: Any) -> tuple[str, Any]:
    """Splits the JSON of a Rust enum into its variant and its content."""
    if isinstance(value, str):
        return value, None
    [(variant, content)] = value.items()
    return variant, content


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass(frozen=True)
class Scope:
    """The generic parameters and the bounds that hold at a place."""

    # Returns the public name of the item with an id.
    name_of: Callable[[int], str]
    # The text for each generic parameter, and for `Self`.
    parameters: dict[str, str] = field(default_factory=dict)
    bounds: frozenset[str] = frozenset()

    def enter(self, generics: Any) -> "Scope":
        """Adds the parameters of an item. They are numbered in the order of their declaration."""
        parameters = dict(self.parameters)
        for parameter in named_parameters(generics):
            prefix = "'l" if "lifetime" in parameter["kind"] else "T"
            parameters[parameter["name"]] = f"{prefix}{len(parameters.keys() - {'Self'})}"
        inner = replace(self, parameters=parameters)
        return replace(inner, bounds=self.bounds | inner.predicates(generics))

    def with_self(self, text: str) -> "Scope":
        return replace(self, parameters=self.parameters | {"Self": text})

    def predicates(self, generics: Any) -> set[str]:
        found = set()
        for parameter in named_parameters(generics):
            name = self.parameters[parameter["name"]]
            kind, content = tagged(parameter["kind"])
            if kind == "type":
                found |= {f"{name}: {self.bound(bound)}" for bound in content["bounds"]}
            elif kind == "lifetime":
                found |= {f"{name}: {self.lifetime(other)}" for other in content["outlives"]}
            else:
                found.add(f"const {name}: {self.type(content['type'])}")

        for predicate in generics["where_predicates"]:
            kind, content = tagged(predicate)
            if kind == "bound_predicate":
                found |= {f"{self.type(content['type'])}: {self.bound(bound)}" for bound in content["bounds"]}
            elif kind == "lifetime_predicate":
                name = self.lifetime(content["lifetime"])
                found |= {f"{name}: {self.lifetime(other)}" for other in content["outlives"]}
            else:
                found.add(f"{self.type(content['lhs'])} = {self.term(content['rhs'])}")
        return found

    def declaration(self, generics: Any) -> str:
        """The list of parameters that this scope has entered, with their defaults."""
        parts = []
        for parameter in named_parameters(generics):
            kind, content = tagged(parameter["kind"])
            text = self.parameters[parameter["name"]]
            if default := content.get("default"):
                text += f" = {self.type(default) if kind == 'type' else default}"
            parts.append(text)
        return angled(parts)

    def where(self) -> str:
        return f" where {', '.join(sorted(self.bounds))}" if self.bounds else ""

    def function(self, function: Any) -> str:
        scope = self.enter(function["generics"])
        qualifiers = "".join(f"{word} " for word in ["async", "unsafe"] if function["header"][f"is_{word}"])
        signature = scope.signature(function["sig"])
        return f"{qualifiers}fn{scope.declaration(function['generics'])}{signature}{scope.where()}"

    def signature(self, signature: Any) -> str:
        inputs = [("self: " if name == "self" else "") + self.type(type_) for name, type_ in signature["inputs"]]
        return f"({', '.join(inputs)}){self.output(signature['output'])}"

    def output(self, type_: Any) -> str:
        return f" -> {self.type(type_)}" if type_ else ""

    def type(self, type_: Any) -> str:
        kind, content = tagged(type_)
        match kind:
            case "resolved_path":
                return self.path(content)
            case "generic":
                return self.parameters.get(content, str(content))
            case "primitive":
                return str(content)
            case "tuple":
                return f"({', '.join(map(self.type, content))}{',' if len(content) == 1 else ''})"
            case "slice":
                return f"[{self.type(content)}]"
            case "array":
                return f"[{self.type(content['type'])}; {self.parameters.get(content['len'], content['len'])}]"
            case "borrowed_ref":
                lifetime = f"{self.lifetime(content['lifetime'])} " if content["lifetime"] not in [None, "'_"] else ""
                return f"&{lifetime}{'mut ' if content['is_mutable'] else ''}{self.type(content['type'])}"
            case "raw_pointer":
                return f"*{'mut' if content['is_mutable'] else 'const'} {self.type(content['type'])}"
            case "function_pointer":
                return f"fn{self.signature(content['sig'])}"
            case "impl_trait":
                return f"impl {self.sum(content)}"
            case "dyn_trait":
                parts = sorted(self.path(part["trait"]) for part in content["traits"])
                if content["lifetime"]:
                    parts.append(self.lifetime(content["lifetime"]))
                return f"dyn {' + '.join(parts)}"
            case "qualified_path":
                return f"<{self.type(content['self_type'])}>::{content['name']}{self.arguments(content['args'])}"
        raise ValueError(f"unknown kind of type: {kind}")

    def path(self, path: Any) -> str:
        name = self.name_of(path["id"])
        arguments = self.arguments(path["args"])
        if name in STANDARD_ALIASES:
            return STANDARD_ALIASES[name].format(arguments[1:-1])
        return name + arguments

    def arguments(self, arguments: Any) -> str:
        if not arguments:
            return ""
        kind, content = tagged(arguments)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, content['inputs']))}){self.output(content['output'])}"

        parts = [self.term(argument) for argument in content["args"]]
        for constraint in content["constraints"]:
            kind, binding = tagged(constraint["binding"])
            text = f" = {self.term(binding)}" if kind == "equality" else f": {self.sum(binding)}"
            parts.append(constraint["name"] + text)
        return angled(parts)

    def term(self, term: Any) -> str:
        kind, content = tagged(term)
        if kind == "type":
            return self.type(content)
        if kind == "lifetime":
            return self.lifetime(content)
        return self.parameters.get(content["expr"], str(content["expr"]))

    def lifetime(self, name: str) -> str:
        return self.parameters.get(name, name)

    def sum(self, bounds: Any) -> str:
        return " + ".join(sorted(map(self.bound, bounds)))

    def bound(self, bound: Any) -> str:
        kind, content = tagged(bound)
        if kind == "trait_bound":
            return ("?" if content["modifier"] == "maybe" else "") + self.path(content["trait"])
        if kind == "outlives":
            return self.lifetime(content)
        captured = (tagged(parameter)[1] for parameter in content)
        return f"use<{', '.join(self.parameters.get(name, name) for name in captured)}>"


def named_parameters(generics: Any) -> list[Any]:
    """The parameters, without those that the compiler makes for `impl Trait`."""
    return [parameter for parameter in generics["params"] if not tagged(parameter["kind"])[1].get("is_synthetic")]
