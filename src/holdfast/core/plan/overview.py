"""A plan as a developer reads it: the release, variables and options that change, without units and hashes."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from hashlib import sha256

from holdfast.common.text import format_list, unique
from holdfast.config.spec import Spec
from holdfast.core.plan.plan import Change, Plan

# These match the descriptions of changes, which are all that a saved plan has.
_RELEASE = re.compile(r"link \S+/current -> \S+/releases/(\w+)")
_VARIABLES = re.compile(r"file \S+\.env .*\(((?:adds|changes|removes) [^)]*)\)")
_MIGRATION = re.compile(r"before release \S+, once for all hosts: (.*?)(?: \([^()]*\))?$", re.DOTALL)
_UNIT_FILE = re.compile(r"file:/etc/systemd/system/([^/]+?)(\.d/.*)?")


def digest_options(spec: Spec) -> dict[str, str]:
    """Return a digest of each layer and of each option that is set, by its path. An option may hold a password."""
    values: dict[str, object] = {}
    for layer in spec.layers.values():
        path = f"layers.{layer.name_in_file}"
        values[path] = layer.engine
        options = layer.options.model_dump(mode="json", by_alias=True, exclude_unset=True, warnings=False)
        for option, value in options.items():
            entries = {f".{key}": entry for key, entry in value.items()} if isinstance(value, dict) else {"": value}
            values |= {f"{path}.{option}{key}": entry for key, entry in entries.items()}
    return {path: digest_option(value) for path, value in values.items()}


def digest_option(value: object) -> str:
    """Return the digest of one option's value."""
    return sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()


def describe_edits(before: Mapping[str, str], after: Mapping[str, str]) -> tuple[str, ...]:
    """Compare two results of `digest_options`: "changes layers.app.command". Nothing, if there is no ``before``."""
    paths = [path for path in sorted({*before, *after}) if before and before.get(path) != after.get(path)]
    return tuple(
        f"{'adds' if path not in before else 'changes' if path in after else 'removes'} {path}" for path in paths
    )


def list_own_changes(plan: Plan) -> tuple[str, ...]:
    """Return one line for each change that a developer has made, however many hosts and parts it affects."""
    lines = [line for change in plan.changes if not change.drift for line in _describe_own_change(change)]
    return unique([*lines, *([f"the cluster file {format_list(plan.edits, limit=12)}"] if plan.edits else [])])


def _describe_own_change(change: Change) -> Iterator[str]:
    templates = {_RELEASE: "release {}", _VARIABLES: "its environment {}", _MIGRATION: "first runs, once: {}"}
    for pattern, template in templates.items():
        if match := pattern.match(change.description):
            yield f"{change.member.component}: {template.format(match[1])}"


def fold_routine_changes(changes: Sequence[Change]) -> list[Change]:
    """Return one member's changes, with those of releases, variables and units' files merged into one."""
    routine = [change for change in changes if _routine_label(change)]
    if not routine:
        return list(changes)
    description = format_list(unique(map(_routine_label, routine)))
    effect = max(change.effect for change in routine)
    merged = replace(routine[0], key="", action="~", effect=effect, description=description, diff="")
    return [merged, *(change for change in changes if change not in routine)]


def _routine_label(change: Change) -> str:
    """Return a short name for a change; "" if the operator needs its whole description."""
    # What follows a semicolon says how clients are affected.
    if change.drift or change.action == "-" or ("; " in change.description and not change.is_migration):
        return ""
    if _RELEASE.match(change.description) or (change.action == "+" and change.key.startswith("archive:")):
        return "the release"
    if _MIGRATION.match(change.description):
        return "before_release"
    if _VARIABLES.match(change.description):
        return "variables"
    if change.key.startswith("program:"):
        return "Holdfast's program"
    unit_file = _UNIT_FILE.fullmatch(change.key)
    return f"unit {unit_file[1]}" if unit_file else ""
