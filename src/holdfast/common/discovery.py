"""Find the files through which features add to the core. A folder that is deleted takes its additions with it."""

from importlib import import_module
from pathlib import Path
from types import ModuleType

_ROOT = Path(__file__).parents[1]


def import_from_features(name: str) -> list[ModuleType]:
    """Import ``NAME.py`` of every folder in `core/`, `features/` and `testing/` that has one."""
    return [
        import_module(f"holdfast.{area}.{folder.name}.{name}")
        for area in ("core", "features", "testing")
        for folder in sorted((_ROOT / area).iterdir())
        if (folder / f"{name}.py").exists()
    ]
