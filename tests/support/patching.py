"""A cluster with scheduled patching."""

from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design, cluster_file


def design(layers: str = "database: {hosts: [a, b, c]}", every: str = "Sun 03:00") -> Design:
    return build_design(cluster_file(layers, hosts="abcd", extra=f"patch: {{every: '{every}'}}\n"))
