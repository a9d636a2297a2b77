"""One folder for each engine. Each exports one value, ``component``, and is independent of the others."""

from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from holdfast.model.contract import Component


@cache
def registry() -> dict[str, Component]:
    """Return all components by name, sorted. They are discovered from the subfolders."""
    components = [import_module(f"{__name__}.{info.name}").component for info in iter_modules(__path__) if info.ispkg]
    return {component.name: component for component in sorted(components, key=lambda component: component.name)}
