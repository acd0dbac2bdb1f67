"""Prints a page of the API's reference. Usage: python3 -m reference.api BROKER routes|types"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from .page import code, print_page, prose, sentence, table

Json = dict[str, Any]

METHODS = ("get", "put", "post", "patch", "delete")
ROUTES = """\
These are the routes of the [management API](management-api.md), below `/api`. That page has the \
[query parameters](management-api.md#query-parameters), and the few routes that are not in the \
OpenAPI document. "Tag" is the [user tag](../guides/authentication.md#tags) that a route requires; \
permissions on the virtual host and the object apply too. A "list" is an array that supports \
[paging](management-api.md#paging-filtering-and-sorting). A failed request returns an \
[ErrorResponse](api-types.md#errorresponse)."""
TYPES = """\
These are the JSON bodies of the [API routes](api-routes.md). A field in bold is required in a \
request, and always present in a response."""


def literal(value: object) -> str:
    return code(json.dumps(value, ensure_ascii=False, sort_keys=True))


def variants(schema: Json) -> list[Json]:
    return schema.get("oneOf") or schema.get("anyOf") or []


def type_of(schema: Json | bool, page: str = "") -> str:
    """`page` is where named types are described."""
    if isinstance(schema, bool):
        return "any"
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}]({page}#{name.lower()})"
    if "const" in schema:
        return literal(schema["const"])
    if "enum" in schema:
        return ", ".join(map(literal, schema["enum"]))
    match variants(schema):
        case [{"items": item}, {"properties": {"page_count": _}}]:
            return f"list of {type_of(item, page)}"
        case [_, *_] as choices:
            return " or ".join(type_of(choice, page) for choice in choices)
    kinds = schema.get("type", "any")
    if isinstance(kinds, list):
        return " or ".join(type_of(schema | {"type": kind}, page) for kind in kinds)
    if kinds == "array" and "prefixItems" in schema:
        return f"({', '.join(type_of(item, page) for item in schema['prefixItems'])})"
    if kinds == "array":
        return f"array of {element_type(schema.get('items', True), page)}"
    if kinds == "object" and schema.get("properties"):
        fields = sorted(schema["properties"].items())
        return "{" + ", ".join(f"`{name}`: {type_of(it, page)}" for name, it in fields) + "}"
    if kinds == "object" and isinstance(schema.get("additionalProperties"), dict):
        return f"map of {element_type(schema['additionalProperties'], page)}"
    return kinds


def element_type(schema: Json | bool, page: str) -> str:
    text = type_of(schema, page)
    return f"({text})" if " or " in text else text


def description(schema: Json | bool) -> str:
    if isinstance(schema, bool):
        return ""
    # Rustdoc's links have no target here.
    text = sentence(re.sub(r"\[(`[^`]+`)\]", r"\1", schema.get("description", "")))
    if schema.get("default"):
        text += f" Default: {literal(schema['default'])}."
    return text.strip()


def body(label: str, message: Json) -> Iterator[str]:
    for media_type, content in sorted(message.get("content", {}).items()):
        suffix = "" if media_type == "application/json" else f" as `{media_type}`"
        yield f"{label}: {type_of(content['schema'], 'api-types.md')}{suffix}"


def routes(document: Json) -> Iterator[str]:
    resources = defaultdict(list)
    for path, item in sorted(document["paths"].items()):
        for method in filter(item.get, METHODS):
            operation = item[method]
            lines = [
                prose(operation["summary"]),
                *body("Request", operation.get("requestBody", {})),
                *body("Response", operation["responses"]["2XX"]),
            ]
            tag = "no login" if operation.get("security") == [] else operation["x-user-tag"]
            row = code(f"{method.upper()} {path}"), "<br>".join(lines), tag
            resources[operation["tags"][0]].append(row)
    yield ROUTES
    for resource, rows in sorted(resources.items()):
        yield f"## /{resource}"
        yield table(["Route", "Description", "Tag"], rows)


def types(document: Json) -> Iterator[str]:
    yield TYPES
    for name, schema in sorted(document["components"]["schemas"].items()):
        required = schema.get("required", [])
        properties = schema.get("properties", {})
        # Only `required` has the order of the source, on which some descriptions rely.
        ordered = {field: properties[field] for field in [*required, *sorted(properties)]}
        fields = [
            (f"**`{field}`**" if field in required else code(field), type_of(it), description(it))
            for field, it in ordered.items()
        ]
        choices = [(type_of(it), description(it)) for it in variants(schema)]
        yield f"## {name}"
        yield description(schema)
        yield table(["Field", "Type", "Description"], fields)
        yield table(["With one of" if fields else "One of", "Description"], choices)
        if not fields and not choices:
            yield f"Values: {type_of(schema)}."
        elif others := schema.get("additionalProperties"):
            yield f"Type of other fields: {type_of(others)}."
        yield from (f"Example: {literal(example)}" for example in schema.get("examples", []))


def main(broker: str, part: str) -> None:
    document = json.loads(subprocess.check_output([broker, "generate", "openapi"], env={}))
    blocks = {"routes": routes, "types": types}[part]
    print_page(f"API {part}", "the OpenAPI document", blocks(document))


if __name__ == "__main__":
    main(*sys.argv[1:])
