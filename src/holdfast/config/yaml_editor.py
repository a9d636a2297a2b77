"""Load and dump the YAML of cluster files, so that `yamltext` reads every scalar as it did before.

ruamel's own types would not do: it takes 8e4512 for infinity, +49 for 49, and fails on 0000-00-00.
"""

import re
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.constructor import RoundTripConstructor
from ruamel.yaml.nodes import ScalarNode
from ruamel.yaml.representer import RoundTripRepresenter
from ruamel.yaml.resolver import VersionedResolver
from ruamel.yaml.scalarstring import PlainScalarString

from holdfast.config.yamltext import parse_scalar

# ruamel leaves these texts bare, although ? and : are syntax inside [ ], and an unusual space is easily lost.
_NEEDS_QUOTES = re.compile(r"^[?:]|[^\S ]")


class _Unquoted(PlainScalarString):
    """The text of a scalar without quotes. It is false if its value is, such as for ``false`` and ``null``."""

    def __bool__(self) -> bool:
        return bool(parse_scalar(str(self)))


class _Constructor(RoundTripConstructor):
    def construct_object(self, node: Any, deep: bool = False) -> Any:
        """Load every unquoted scalar as its text."""
        if isinstance(node, ScalarNode) and node.style is None and node.value:
            return self.constructed_objects.setdefault(node, _Unquoted(node.value, anchor=node.anchor))
        if isinstance(node, ScalarNode) and node.style == ">" and re.search(r"(?m)^[ \t]", node.value):
            # ruamel adds line breaks around the indented lines of a folded text. It marks the folds with \a.
            node.style, node.value = "|", node.value.replace("\a", "")
        return super().construct_object(node, deep)


class _Representer(RoundTripRepresenter):
    def represent_unquoted(self, text: _Unquoted) -> Any:
        """Represent a loaded scalar by a copy, because ruamel would take a false text for an empty one."""
        return self.represent_plain_scalarstring(PlainScalarString(text, anchor=text.anchor.value))

    def represent_new_text(self, text: str) -> Any:
        """Represent a text that was not loaded."""
        return self.represent_scalar("tag:yaml.org,2002:str", text, style='"' if _NEEDS_QUOTES.search(text) else None)


_Representer.add_representer(_Unquoted, _Representer.represent_unquoted)
_Representer.add_representer(str, _Representer.represent_new_text)


class _Resolver(VersionedResolver):
    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        """Return the tag that a value would have without quotes. A text gets quotes unless that is a text's tag."""
        if isinstance(value, PlainScalarString):
            return self.DEFAULT_SCALAR_TAG
        return super().resolve(kind, value, implicit)


def yaml_editor() -> YAML:
    """Return a loader and dumper that keeps comments, quotes and the spelling of scalars.

    It loads numbers and booleans as texts, so take their values from the Spec.
    """
    yaml = YAML()
    yaml.Constructor, yaml.Representer, yaml.Resolver = _Constructor, _Representer, _Resolver
    yaml.preserve_quotes = True
    # Do not wrap long lines.
    yaml.width = 10_000_000
    return yaml
