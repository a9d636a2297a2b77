"""What features add to the core's own steps. A feature that has something to add exports it in ``extension.py``."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TypeVar

from holdfast.common.discovery import import_from_features
from holdfast.config.spec import Spec
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet
from holdfast.core.plan.plan import Plan

Hook = TypeVar("Hook")


@dataclass(frozen=True, slots=True)
class Extension:
    """The additions of one feature.

    - ``plan_notes``: returns notes for the operator, to be shown with a plan.
    - ``host_change_obstacles``: returns the reasons why the hosts cannot go from one design to the next yet.
    - ``local_values``: returns texts that are rendered on this computer and filled into the design's files.
    - ``check_lab``: raises UsageError if a cluster file is not safe to use with a lab.
    - ``lab_uses_public_addresses``: returns whether the machines of a folder's lab are reached at public addresses.
    """

    plan_notes: Callable[[Plan, Fleet], Awaitable[list[str]]] | None = None
    host_change_obstacles: Callable[[Design, Design, Fleet], Awaitable[list[str]]] | None = None
    local_values: Callable[[Design], Mapping[str, str]] | None = None
    check_lab: Callable[[Path, Spec], None] | None = None
    lab_uses_public_addresses: Callable[[Path], bool] | None = None


def find_hooks(select: Callable[[Extension], Hook | None]) -> list[Hook]:
    """Return one hook of every feature that has it."""
    return [hook for extension in _load_extensions() if (hook := select(extension))]


@cache
def _load_extensions() -> tuple[Extension, ...]:
    return tuple(module.extension for module in import_from_features("extension"))


async def collect_plan_notes(plan: Plan, fleet: Fleet) -> list[str]:
    """Return the notes of all features on a plan."""
    return [note for hook in find_hooks(lambda extension: extension.plan_notes) for note in await hook(plan, fleet)]


async def find_host_change_obstacles(before: Design, after: Design, fleet: Fleet) -> list[str]:
    """Return the reasons of all features against a change of hosts. Raises RunError."""
    hooks = find_hooks(lambda extension: extension.host_change_obstacles)
    return [reason for hook in hooks for reason in await hook(before, after, fleet)]
