"""Builds cluster files for tests, and the Spec and the Design of a file, without reading the disk."""

from collections.abc import Mapping
from functools import cache, lru_cache

from holdfast.design.design import Design, make_design
from holdfast.design.load import load
from holdfast.design.parse import parse
from holdfast.model.contract import Component
from holdfast.model.spec import Spec
from tests.support.project import ROOT

# Stands for the digest of every source directory.
SOURCE_DIGEST = "0" * 64


def cluster_file(layers: str, hosts: str = "abc", extra: str = "", name: str = "shop") -> str:
    """Return the text of a cluster file.

    ``layers`` is the inside of a YAML flow mapping, such as ``database: {}, cache: {}``. Each letter of ``hosts`` is
    a host; their addresses start at 10.5.0.1. ``extra`` has further top-level keys.
    """
    addresses = ", ".join(f"{host}: 10.5.0.{number}" for number, host in enumerate(hosts, 1))
    return f"name: {name}\nhosts: {{{addresses}}}\nlayers: {{{layers}}}\n{extra}"


def build_spec(text: str, components: Mapping[str, Component] | None = None) -> Spec:
    """Parse a cluster file. Raises SpecError."""
    return parse(text, "cluster.yaml", lambda *_: SOURCE_DIGEST, components)


@lru_cache(maxsize=128)
def build_design(text: str) -> Design:
    """Return the Design of a cluster file. Raises SpecError or BindError.

    Tests share the result. A test that patches the code which makes a Design must call `make_design` itself.
    """
    return make_design(build_spec(text))


@cache
def example_design() -> Design:
    """Return the Design of the example, `cluster.yaml`, with the real digest of its application."""
    return make_design(load(ROOT / "cluster.yaml"))
