"""The ``show schema`` command: print the JSON Schema of cluster files."""

from holdfast.cli.common import print_json
from holdfast.design.schema import schema as cluster_schema


def show_schema() -> None:
    """Print the JSON Schema of cluster.yaml, for editors."""
    print_json(cluster_schema())
