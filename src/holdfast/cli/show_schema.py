"""The ``show schema`` command: print the JSON Schema of cluster files."""

from holdfast.cli.terminal import Format, emit
from holdfast.design.schema import schema as cluster_schema


def show_schema() -> None:
    """Print the JSON Schema of cluster.yaml, for editors."""
    emit(Format.JSON, cluster_schema(), "")
