"""States the routes of the OpenAPI document as facts. `.ci/http-api` checks that the agent follows that document."""

import json
from collections.abc import Iterator
from typing import Any

CONSTRAINTS = ["default", "minimum", "maximum", "minLength", "maxLength", "pattern"]


def observe(document: Any) -> Iterator[str]:
    """The routes with their parameters, bodies and responses. The names of schemas are no facts."""
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            parameters = operation.get("parameters", [])
            required = sorted(parameter["name"] for parameter in parameters if parameter.get("required"))
            yield f"{route}: is the operation {operation['operationId']}"
            yield f"{route}: requires {required}"

            for parameter in parameters:
                subject = f"{route} parameter {parameter['name']}"
                yield from schema_facts(document, subject, parameter["schema"], is_request=True)
            for body in operation.get("requestBody", {}).get("content", {}).values():
                yield from schema_facts(document, f"{route} body ", body["schema"], is_request=True)

            for status, response in operation["responses"].items():
                for media_type in response.get("content") or ["no body"]:
                    yield f"{route}: responds with {status} and {media_type}"
                for body in response.get("content", {}).values():
                    yield from schema_facts(document, f"{route} response {status} ", body["schema"], is_request=False)


def schema_facts(document: Any, subject: str, schema: Any, is_request: bool) -> Iterator[str]:
    """A request may accept more. A response keeps its types and its required fields."""
    if "$ref" in schema:
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    name, required = subject.strip(), sorted(schema.get("required", []))

    types = schema.get("type", [])
    types = [types] if isinstance(types, str) else sorted(types)
    if is_request:
        yield from (f"{name}: accepts {type_}" for type_ in types)
        yield from (f"{name}: has the {key} {json.dumps(schema[key])}" for key in CONSTRAINTS if key in schema)
        if "properties" in schema:
            yield f"{name}: requires {required}"
    else:
        if types:
            yield f"{name}: is {' or '.join(types)}"
        yield from (f"{subject}.{field}: is always present" for field in required)

    parts = [(f".{field}", part) for field, part in schema.get("properties", {}).items()]
    parts += [("[]", schema.get("items")), (".*", schema.get("additionalProperties"))]
    parts += [("", part) for key in ["allOf", "oneOf", "anyOf"] for part in schema.get(key, [])]
    for suffix, part in parts:
        if isinstance(part, dict):
            yield from schema_facts(document, subject + suffix, part, is_request)
