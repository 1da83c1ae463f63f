"""States the fields of responses as facts: those of real documents, and those that OpenAPI describes."""

import json
import re
from collections.abc import Iterator
from typing import Any

from facts import requires_only
from program import HOST

TYPES = {str: "text", bytes: "bytes", bool: "boolean", int: "integer", float: "number", type(None): "null"}
# Only the types of these fields are facts. Their values depend on the run, the machine or the version, or are prose.
VARYING = re.compile(
    r"""(?ix) (\.members\[\w+\]|\.Ok)? \.(old_|new_)?version
    | .* \.(port|id|run_id|seq|l?time|log|error|reason|problem|remedy|title|since|order|serfdom_deploy|(runtime|skipped)\..*)
    | .* _(l?time|queue|score|resets|revision)
    | .* (\.(CreateIndex|ModifyIndex|ContentHash|Revision|build\.version)|\[Serf\ Health\ Status\]\.Output)
    """
)
# The system assigns no lower port.
CHOSEN_PORT_MAX = 9999
# The first of these fields that an item of a list has becomes part of its path.
ITEM_NAMES = ["name", "Name", "key", "service_id"]
# Here `Name` is that of a query or an event, and doesn't identify the item.
UNNAMED_LISTS = [".History.Entries"]
CONSTRAINTS = ["default", "format", "minimum", "maximum", "minLength", "maxLength", "pattern"]


def fields(subject: str, value: Any, with_values: bool = True, path: str = "") -> Iterator[str]:
    """The type and the value of each field in a document of JSON or MessagePack."""
    if isinstance(value, dict):
        yield f"{subject} {path or '.'}: is object"
        for key, field in value.items():
            yield from fields(subject, field, with_values, f"{path}.{key}")
    elif isinstance(value, list):
        yield f"{subject} {path or '.'}: is list" + (f" of {len(value)}" if with_values else "")
        for item in value:
            is_named = isinstance(item, dict) and path not in UNNAMED_LISTS
            name = next((item[key] for key in ITEM_NAMES if key in item), "") if is_named else ""
            yield from fields(subject, item, with_values, f"{path}[{name}]")
    else:
        is_fixed = with_values and is_same_in_each_run(path, value)
        shown = re.sub(rf"{re.escape(HOST)}:\d{{5}}", "ADDRESS", f" {value!r}") if is_fixed else ""
        yield f"{subject} {path or '.'}: is {TYPES[type(value)]}{shown}"


def is_same_in_each_run(path: str, value: Any) -> bool:
    # The scenarios choose the IDs and the ports of services.
    field = path.rpartition(".")[2].lower()
    if (field == "id" and isinstance(value, str)) or (field == "port" and value in range(1, CHOSEN_PORT_MAX + 1)):
        return True
    return not VARYING.fullmatch(path) and not isinstance(value, float | None)


def openapi(document: Any) -> Iterator[str]:
    """The routes with their parameters, bodies and responses. The names of schemas are no facts."""
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            yield f"{route}: is the operation {operation['operationId']}"

            parameters = operation.get("parameters", [])
            yield requires_only(route, [parameter["name"] for parameter in parameters if parameter.get("required")])
            for parameter in parameters:
                subject = f"{route} {parameter['in']} parameter {parameter['name']}"
                yield from schema_facts(document, subject, parameter["schema"], is_request=True)

            for media_type, body in operation.get("requestBody", {}).get("content", {}).items():
                yield from schema_facts(document, f"{route} body {media_type} ", body["schema"], is_request=True)
            for status, response in operation["responses"].items():
                yield f"{route}: responds with {status}"
                for media_type, body in response.get("content", {}).items():
                    subject = f"{route} response {status} {media_type} "
                    yield from schema_facts(document, subject, body["schema"], is_request=False)


def schema_facts(document: Any, subject: str, schema: Any, is_request: bool) -> Iterator[str]:
    """A request may accept more and require less. A response keeps its types and its required fields."""
    if "$ref" in schema:
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    name = subject.strip()

    types = schema.get("type", [])
    types = [types] if isinstance(types, str) else sorted(types)
    if is_request:
        yield from (f"{name}: accepts {type_}" for type_ in types)
        yield from (f"{name}: has the {key} {json.dumps(schema[key])}" for key in CONSTRAINTS if key in schema)
        if "properties" in schema:
            yield requires_only(name, schema.get("required", []))
    else:
        if types:
            yield f"{name}: is {' or '.join(types)}"
        yield from (f"{subject}.{field}: is always present" for field in schema.get("required", []))

    parts = [(f".{field}", part) for field, part in schema.get("properties", {}).items()]
    parts += [("[]", schema.get("items")), (".*", schema.get("additionalProperties"))]
    parts += [("", part) for key in ["allOf", "oneOf", "anyOf"] for part in schema.get(key, [])]
    for suffix, part in parts:
        if isinstance(part, dict):
            yield from schema_facts(document, subject + suffix, part, is_request)
