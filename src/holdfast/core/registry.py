"""One folder for each engine. Each exports one value, ``component``, and is independent of the others."""

from functools import cache
from importlib import import_module

from holdfast.catalog import COMPONENTS
from holdfast.core.contract.component import Component


@cache
def registry() -> dict[str, Component]:
    """Return all components by name, sorted."""
    return {name: import_module(COMPONENTS[name]).component for name in sorted(COMPONENTS)}
