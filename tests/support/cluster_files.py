"""Builds cluster files for tests, and the Spec and the Design of a file, without reading the disk."""

from collections import deque
from collections.abc import Mapping
from functools import cache, lru_cache

from holdfast.config.load import load
from holdfast.config.parse import parse
from holdfast.config.spec import Spec
from holdfast.core.contract.component import Component
from holdfast.core.design.design import Design, make_design
from tests.support.project import ROOT

# Stands for the digest of every source directory.
SOURCE_DIGEST = "0" * 64
# The latest results of `cached_design`.
_DESIGNS = deque[Design](maxlen=128)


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


def cached_design(spec: Spec) -> Design:
    """Return the Design of a Spec. Raises BindError.

    Tests share the result. A test that patches the code which makes a Design must call `make_design` itself.
    """
    # A Spec has no hash.
    for design in _DESIGNS:
        if design.spec == spec:
            return design
    design = make_design(spec)
    _DESIGNS.appendleft(design)
    return design


@lru_cache(maxsize=128)
def build_design(text: str) -> Design:
    """Return the Design of a cluster file; tests share it. Raises SpecError or BindError."""
    return make_design(build_spec(text))


@cache
def example_design() -> Design:
    """Return the Design of the example, `cluster.yaml`, with the real digest of its application."""
    return make_design(load(ROOT / "cluster.yaml"))
