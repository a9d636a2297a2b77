"""Load and dump YAML in order to rewrite a cluster file."""

from ruamel.yaml import YAML
from ruamel.yaml.comments import TaggedScalar
from ruamel.yaml.constructor import RoundTripConstructor
from ruamel.yaml.nodes import ScalarNode


class _Constructor(RoundTripConstructor):
    def construct_written_bool(self, node: ScalarNode) -> object:
        """Keep a spelling such as False, which matters in an environment variable."""
        return self.construct_yaml_sbool(node) if node.value.islower() else TaggedScalar(node.value, tag=node.tag)


_Constructor.add_constructor("tag:yaml.org,2002:bool", _Constructor.construct_written_bool)


def yaml_editor() -> YAML:
    """Return a loader and dumper that keeps comments, quotes and the spelling of booleans."""
    yaml = YAML()
    yaml.Constructor, yaml.preserve_quotes = _Constructor, True
    return yaml
