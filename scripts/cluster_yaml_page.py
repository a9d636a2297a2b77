"""The reference page of ``cluster.yaml``, written from its schema."""

import json
import textwrap
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.config.schema import schema
from holdfast.core.contract.component import Component
from holdfast.core.registry import registry

_INTRODUCTION = """\
# cluster.yaml

<!-- Written by tests/config/test_load_sources.py from the schema: run `make docs` after you change an option. -->

One YAML 1.2 file describes a cluster. Unknown keys are errors, the order of keys and of hosts in a layer has no
meaning, and `no`, `on` and `yes` are strings, not booleans. `holdfast check --explain` shows every setting of a file
with its value, defaults included; `holdfast show schema` prints the JSON Schema for editors. Durations are numbers of
seconds, or strings with a unit: `500ms`, `30s`, `2m`, `1h`.
"""
# Their default in the schema is only the least that they get.
_SIZED_BY_SERVER = ("maxmemory", "buffer_pool")
_EVERY_LAYER = """\
## Every layer

Each heading below names a kind of layer and an engine for it. All layers take these keys:

- `kind` (text): The kind of layer; by default the layer's name.
- `engine` (text): The engine that serves the layer; by default the one that is marked below.
- `hosts` (list of text): Names of the hosts it runs on, in any order; by default all.
"""


def reference(components: Mapping[str, Component] | None = None) -> str:
    """Return the page in Markdown."""
    found = schema(registry() if components is None else components)
    return "\n".join([_INTRODUCTION, *_document(found), *_layers(found)])


def _document(found: Mapping[str, Any]) -> Iterator[str]:
    yield _section("The file", found, "", found)
    yield _section("hosts", found["$defs"]["HostEntry"], "hosts.NAME", found)
    yield _section("sites", found["$defs"]["SiteEntry"], "sites.NAME", found)
    yield _section("mail", found["$defs"]["MailService"], "mail", found)
    for key in ("promises", "ssh", "drills", "patch"):
        yield _section(key, _resolved(found["properties"][key], found), key, found)
    yield _section("promises.site", found["$defs"]["SitePromisesEntry"], "promises.site", found)


def _layers(found: Mapping[str, Any]) -> Iterator[str]:
    yield _EVERY_LAYER
    for layer, node in found["properties"]["layers"]["properties"].items():
        earlier: dict[str, Any] = {}
        for form in (form for form in node.get("anyOf", [node]) if "properties" in form):
            engine = form["properties"]["engine"]["const"]
            own = {key: each for key, each in form["properties"].items() if key not in ("kind", "engine", "hosts")}
            # Engines of one kind share some options.
            own |= {key: each | {"description": "As above."} for key, each in own.items() if earlier.get(key) == each}
            earlier |= form["properties"]
            default = "" if "engine" in form.get("required", ()) else " (default)"
            yield _section(f"layers.{layer}: {engine}{default}", form | {"properties": own}, f"layers.{layer}", found)


def _resolved(node: Mapping[str, Any], found: Mapping[str, Any]) -> Mapping[str, Any]:
    return found["$defs"][node["$ref"].removeprefix("#/$defs/")] if "$ref" in node else node


def _section(title: str, node: Mapping[str, Any], path: str, found: Mapping[str, Any]) -> str:
    required = node.get("required", ())
    rows = [_row(key, each, key in required, path, found) for key, each in node["properties"].items()]
    table = "\n".join(("", *rows, "")) if rows else ""
    description = _paragraph(node.get("description", ""))
    # "Options of the logs layer" would only repeat the heading.
    return f"## {title}\n{table}" if description.startswith("Options ") else f"## {title}\n\n{description}\n{table}"


def _paragraph(text: str) -> str:
    return text.replace("``", "`")


def _row(key: str, node: Mapping[str, Any], required: bool, path: str, found: Mapping[str, Any]) -> str:
    meaning = " ".join((node.get("description") or _resolved(node, found).get("description", "")).split())
    name = f"{path}.{key}".lstrip(".")
    default = "[sized](../explanation/sizing.md)" if key in _SIZED_BY_SERVER else _default(node, required)
    facts = "; ".join(filter(None, (_type(node, found), default)))
    item = f"- `{name}` ({facts}): {meaning}"
    return textwrap.fill(item, 120, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)


def _default(node: Mapping[str, Any], required: bool) -> str:
    if required:
        return "required"
    value = node.get("default", "")
    return "" if value in ("", [], {}) else f"default `{value if isinstance(value, str) else json.dumps(value)}`"


def _type(node: Mapping[str, Any], found: Mapping[str, Any]) -> str:
    if "const" in node:
        return f"`{node['const']}`"
    if "enum" in node:
        return ", ".join(f"`{each}`" for each in node["enum"])
    forms = node.get("anyOf") or node.get("oneOf")
    if forms:
        return " or ".join(dict.fromkeys(_type(each, found) for each in forms if each.get("type") != "null"))
    if "$ref" in node:
        return "mapping"
    return _plain_type(node, found)


def _plain_type(node: Mapping[str, Any], found: Mapping[str, Any]) -> str:
    kind = node.get("type")
    if isinstance(kind, list):
        return "duration"
    if kind == "integer" and {"minimum", "maximum"} <= node.keys():
        return f"{node['minimum']} to {node['maximum']}"
    if kind == "array":
        return f"list of {_type(node['items'], found)}"
    if node.get("format") == "ipv4":
        return "IPv4 address"
    names = {"string": "text", "integer": "integer", "boolean": "boolean", "object": "mapping"}
    return names.get(str(kind), str(kind))
