"""The JSON Schema of ``cluster.yaml`` for editors, generated from the models that validate the file."""

from collections.abc import Mapping
from typing import Any

from holdfast.config.document import LAYER_NAME, Document
from holdfast.config.implied_backup import BACKUP
from holdfast.config.spec import Options
from holdfast.config.yamltext import Path
from holdfast.core.contract.component import Component
from holdfast.core.registry import registry

DIALECT = "https://json-schema.org/draft/2020-12/schema"


def schema(components: Mapping[str, Component] | None = None) -> dict[str, Any]:
    """Return the JSON Schema (draft 2020-12), which includes the options of every engine of every kind of layer."""
    root: dict[str, Any] = Document.model_json_schema()
    definitions = root["$defs"]
    layer_entry = definitions.pop("LayerEntry")
    all_components = registry() if components is None else components
    variants_by_kind = {
        kind: [
            _engine_schema(all_components[name], layer_entry, definitions, is_default=name == names[0])
            for name in names
        ]
        for kind, names in engines_by_kind(all_components).items()
    }
    layers = {
        kind: {"anyOf": variants} if len(variants) > 1 else variants[0] for kind, variants in variants_by_kind.items()
    }
    if BACKUP in layers:
        layers[BACKUP] = {"anyOf": [*variants_by_kind[BACKUP], {"const": False, "description": "No backups."}]}
    root["properties"]["hosts"]["additionalProperties"] = False
    root["properties"]["layers"] |= {
        "properties": layers,
        "propertyNames": {"pattern": f"^{LAYER_NAME}$"},
        # A layer with a custom name must state its kind.
        "additionalProperties": {
            "anyOf": [_require_kind(variant) for variants in variants_by_kind.values() for variant in variants]
        },
    }
    return {"$schema": DIALECT, "title": "cluster.yaml", **_strip_generated_keys(root)}


def engines_by_kind(components: Mapping[str, Component]) -> dict[str, tuple[str, ...]]:
    """Return the engines of every kind of layer; the first is the default."""
    kinds = sorted({component.kind for component in components.values() if component.kind})
    ordered_components = sorted(components.values(), key=lambda component: (not component.default, component.name))
    return {
        kind: tuple(component.name for component in ordered_components if component.kind == kind) for kind in kinds
    }


def keys_at(root: Mapping[str, Any], path: Path) -> frozenset[str]:
    """Return the keys that the schema ``root`` allows in the mapping at ``path``."""
    nodes = _resolve_variants(root, root)
    for step in path:
        nodes = [child for node in nodes for child in _child_schemas(root, node, step)]
    return frozenset(key for node in nodes for key in node.get("properties", {}))


def _require_kind(variant: dict[str, Any]) -> dict[str, Any]:
    kind = {key: value for key, value in variant["properties"]["kind"].items() if key != "default"}
    return variant | {
        "properties": variant["properties"] | {"kind": kind},
        "required": ["kind", *variant["required"]],
    }


def _engine_schema(
    component: Component, layer_entry: dict[str, Any], definitions: dict[str, Any], is_default: bool
) -> dict[str, Any]:
    """Return the schema of a layer that uses this engine, and add the engine's nested models to ``definitions``."""
    options = component.options.model_json_schema(ref_template=f"#/$defs/{component.name}.{{model}}")
    for name, body in options.pop("$defs", {}).items():
        definitions[f"{component.name}.{name}"] = body
    if component.options is Options:
        options["description"] = f"{component.name} has no options."
    descriptions = {key: layer_entry["properties"][key]["description"] for key in ("kind", "engine")}
    kind = {"const": component.kind, "description": descriptions["kind"], "default": component.kind}
    engine = {"const": component.name, "description": descriptions["engine"]}
    required = list(options.get("required", []))
    if is_default:
        engine["default"] = component.name
    else:
        required.append("engine")
    option_properties = options.get("properties", {})
    properties = {"kind": kind, "engine": engine, "hosts": layer_entry["properties"]["hosts"], **option_properties}
    return options | {"properties": properties, "required": required, "additionalProperties": False}


def _strip_generated_keys(node: Any) -> Any:
    """Drop the titles that Pydantic generates, and null defaults."""
    if isinstance(node, list):
        return [_strip_generated_keys(item) for item in node]
    if not isinstance(node, dict):
        return node
    return {key: _strip_generated_keys(value) for key, value in node.items() if not _is_generated_key(key, value)}


def _is_generated_key(key: str, value: Any) -> bool:
    return (key == "title" and isinstance(value, str)) or (key == "default" and value is None)


def _resolve_variants(root: Mapping[str, Any], node: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return a schema and all its anyOf and oneOf branches, with references resolved."""
    if "$ref" in node:
        return _resolve_variants(root, root["$defs"][node["$ref"].removeprefix("#/$defs/")])
    branches = [branch for keyword in ("anyOf", "oneOf") for branch in node.get(keyword, ())]
    return [node, *(variant for branch in branches for variant in _resolve_variants(root, branch))]


def _child_schemas(root: Mapping[str, Any], node: Mapping[str, Any], step: str | int) -> list[Mapping[str, Any]]:
    # The schema under patternProperties is used even if the key does not match the pattern. Such a key is reported
    # by a separate error, and the keys below it must still be recognized.
    child = (
        node.get("properties", {}).get(step)
        or next(iter(node.get("patternProperties", {}).values()), None)
        or node.get("items" if isinstance(step, int) else "additionalProperties")
    )
    return _resolve_variants(root, child) if isinstance(child, dict) else []
