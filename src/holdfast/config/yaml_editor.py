"""Load and dump YAML in order to rewrite a cluster file."""

from ruamel.yaml import YAML
from ruamel.yaml.comments import TaggedScalar
from ruamel.yaml.constructor import RoundTripConstructor
from ruamel.yaml.nodes import ScalarNode


class _SpellingPreservingConstructor(RoundTripConstructor):
    def construct_written_bool(self, node: ScalarNode) -> object:
        """Load a boolean so that it is dumped in its original spelling.

        By default, False would be dumped as false, which would change the value of an environment variable.
        """
        if node.value.islower():
            return self.construct_yaml_sbool(node)
        return TaggedScalar(node.value, tag=node.tag)


_SpellingPreservingConstructor.add_constructor(
    "tag:yaml.org,2002:bool", _SpellingPreservingConstructor.construct_written_bool
)


def yaml_editor() -> YAML:
    """Return a loader and dumper that keeps comments, quotes and the spelling of booleans."""
    yaml = YAML()
    yaml.Constructor = _SpellingPreservingConstructor
    yaml.preserve_quotes = True
    return yaml
