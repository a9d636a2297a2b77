"""Work out the changes that the servers need, and the effect of each on clients. All functions are pure.

The *design* is the desired state of the cluster. A *part* is one item of it, such as a package, file or unit, and a
*member* is one component on one host.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from difflib import unified_diff
from hashlib import sha256
from typing import Any

from holdfast.config.new_defaults import NewDefault
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import (
    Archive,
    Effect,
    File,
    Link,
    Part,
    Program,
    Step,
    Unit,
    key_of,
    unescape_content,
    value_mark,
    values_in,
)
from holdfast.core.contract.probes import Reading
from holdfast.core.design.design import Design, find_new_defaults
from holdfast.core.design.render import describe_part
from holdfast.core.manifest import is_on_servers
from holdfast.state.formats import needs_pause, was_applied_before

# The key prefix of a change that stops a service which Holdfast does not manage.
FOREIGN_KEY_PREFIX = "foreign:"
# The key prefix of a change that stops a service for the pause of an update from a version before 1.1.
PAUSE_KEY_PREFIX = "pause:"
_PAUSE_NOTE = (
    "these servers were set up by a version before 1.1, so the update needs ONE PAUSE: all services stop on all "
    "hosts, and the site is down until the apply has started them again. Databases, files and backups stay"
)


@dataclass(frozen=True, slots=True)
class HostState:
    """A server's observed state.

    - ``states``: the state of every part, by the part's key.
    - ``obsolete_files``: the files that Holdfast wrote but that are no longer in the design, as {path: SHA-256}.
    - ``ledger``: the server's record of what Holdfast has installed there.
    - ``foreign_services``: running services that Holdfast does not manage and that conflict with the design.
    """

    states: Mapping[str, Mapping[str, Any]]
    obsolete_files: Mapping[str, str]
    ledger: Mapping[str, Any]
    foreign_services: tuple[Mapping[str, Any], ...] = ()


@dataclass(frozen=True, slots=True)
class Change:
    """One change. ``action`` is ``+`` (create), ``~`` (modify) or ``-`` (remove).

    ``drift`` means that the part was changed outside Holdfast.
    """

    member: Member
    key: str
    action: str
    effect: Effect
    description: str
    diff: str = ""
    drift: bool = False

    @property
    def is_migration(self) -> bool:
        """Whether the change is a command that runs once for all hosts, such as `before_release`."""
        return self.key.startswith("once:")

    @property
    def is_installation(self) -> bool:
        """Whether the change installs a package."""
        return self.key.startswith("package:") and self.action == "+"

    @property
    def is_intrusive(self) -> bool:
        """Whether clients could notice the change.

        A release of an application is refused if it would make such a change to another component.
        """
        return self.effect >= Effect.RESTART or self.is_migration

    def as_json(self) -> dict[str, Any]:
        """Return the change as plain data."""
        return {
            "member": self.member.name,
            "host": self.member.host,
            "effect": self.effect.label,
            "key": self.key,
            "action": self.action,
            "what": self.description,
            "diff": self.diff,
            "drift": self.drift,
        }


@dataclass(frozen=True, slots=True)
class Plan:
    """All changes in the order of execution.

    - ``unreachable``: the hosts that did not answer, each with the reason.
    - ``moves``: sentences that describe how members join and leave the cluster.
    - ``new_hosts``: the hosts that Holdfast has never changed.
    - ``unfinished``: whether an earlier command was interrupted. If so, even an empty plan must be applied.
    - ``new_defaults``: the changed defaults that this plan brings to a cluster of an earlier version.
    - ``edits``: the options of the cluster file that have changed since the last apply, as phrases.
    """

    cluster: str
    digest: str
    changes: tuple[Change, ...]
    notes: tuple[str, ...] = ()
    unreachable: Mapping[str, str] = field(default_factory=dict)
    moves: tuple[str, ...] = ()
    new_hosts: tuple[str, ...] = ()
    unfinished: bool = False
    new_defaults: tuple[NewDefault, ...] = ()
    edits: tuple[str, ...] = ()

    @property
    def is_empty(self) -> bool:
        """Whether nothing has to change."""
        return not self.changes and not self.moves

    @property
    def takeovers(self) -> tuple[Change, ...]:
        """The changes that stop services which Holdfast does not manage."""
        return tuple(change for change in self.changes if change.effect is Effect.TAKEOVER)

    @property
    def pauses(self) -> tuple[Change, ...]:
        """The changes that stop the services of a version before 1.1."""
        return tuple(change for change in self.changes if change.key.startswith(PAUSE_KEY_PREFIX))

    @property
    def fingerprint(self) -> str:
        """A digest of the changes: two plans with the same fingerprint do the same thing.

        It omits the reason why a step is due, which changes every second while servers start up. It also omits
        migrations (see `Change.is_migration`), because an interrupted run's migration may finish at any moment.
        """
        changes = []
        for change in self.changes:
            if change.key.startswith("step:"):
                changes.append(replace(change, description="").as_json())
            elif not change.is_migration:
                changes.append(change.as_json())
        return sha256(json.dumps([*changes, *self.moves], sort_keys=True).encode()).hexdigest()

    def as_json(self) -> dict[str, Any]:
        """Return the plan in its saved form: stable JSON data (``schema_version`` 1)."""
        return {
            "schema_version": 1,
            "cluster": self.cluster,
            "digest": self.digest,
            "fingerprint": self.fingerprint,
            "changes": [change.as_json() for change in self.changes],
            "moves": list(self.moves),
            "notes": list(self.notes),
            "new_defaults": [asdict(new_default) for new_default in self.new_defaults],
            "unreachable": dict(self.unreachable),
        }


def make_plan(
    design: Design,
    host_states: Mapping[str, HostState],
    unreachable: Mapping[str, str],
    secret_names: Mapping[str, str],
) -> Plan:
    """Compare a design with the observed host states. ``secret_names`` maps secret values to their names."""
    changes: list[Change] = []
    notes: list[str] = []
    for host in (host.name for host in design.spec.hosts if host.name in host_states):
        removals, removal_notes = _plan_removals(host, host_states[host])
        notes += removal_notes
        changes += (*removals, *map(_plan_takeover, host_states[host].foreign_services))
        for member in design.members_on(host):
            parts = design.parts[member]
            changes_of_member = member_changes(member, parts, host_states[host], secret_names)
            part_order = {key_of(part): number for number, part in enumerate(parts)}
            changes_of_member += tuple(_dependent_step_changes(member, parts, host_states[host], changes_of_member))
            changes += sorted(changes_of_member, key=lambda change: part_order[change.key])
    notes += _describe_removed_applications(design, changes)
    if any(needs_pause(host_state.ledger) for host_state in host_states.values()):
        changes += _plan_pause(design, host_states)
        notes.append(_PAUSE_NOTE)
    ordered = sorted(changes, key=lambda change: (change.effect is not Effect.TAKEOVER, _stage_index(design, change)))
    ledgers = {host: host_state.ledger for host, host_state in host_states.items()}
    new_hosts = tuple(sorted(host for host, ledger in ledgers.items() if not (ledger["vault"] or ledger["design"])))
    # The servers' copy of the cluster's state is marked "interim" until the command that wrote it has succeeded.
    unfinished = any(ledger.get("state", {}).get("interim") for ledger in ledgers.values())
    return Plan(
        design.spec.name,
        design.digest,
        tuple(ordered),
        tuple(notes),
        unreachable,
        new_hosts=new_hosts,
        unfinished=unfinished,
        new_defaults=tuple(
            new_default
            for new_default in find_new_defaults(design)
            if any(was_applied_before(ledger, new_default.since) for ledger in ledgers.values())
        ),
    )


def _plan_pause(design: Design, host_states: Mapping[str, HostState]) -> Iterator[Change]:
    """Yield a change for each service on every host. System components, such as the firewall, keep running."""
    system_names = {name for name, component in design.components.items() if component.system}
    for host_state in host_states.values():
        for unit, entry in host_state.ledger["units"].items():
            member = _parse_member(entry["member"])
            if member.component not in system_names:
                yield Change(member, PAUSE_KEY_PREFIX + unit, "~", Effect.RESTART, f"stop {unit} for the pause")


def _stage_index(design: Design, change: Change) -> int:
    for index, stage in enumerate(design.stages):
        if change.member.component in stage:
            return index
    return -1


def member_changes(
    member: Member, parts: Iterable[Part], host_state: HostState, secret_names: Mapping[str, str]
) -> tuple[Change, ...]:
    """Return the changes of one member, including reloads and restarts left pending by an interrupted apply."""
    part_changes, update_restarts, leftover_actions = [], [], []
    for part in filter(is_on_servers, parts):
        key = key_of(part)
        state = host_state.states[key]
        if state["state"] != "same":
            part_changes.append(_make_change(member, part, host_state, secret_names))
        elif isinstance(part, Unit) and state.get("outdated"):
            description = f"restart {part.name}: an update has replaced {state['outdated']}"
            update_restarts.append(Change(member, key, "~", Effect.RESTART, description))
        elif isinstance(part, Unit) and (action := host_state.ledger["owed"].get(part.name, "none")) != "none":
            # The ledger's ``owed`` holds the reloads and restarts that are still due.
            description = f"{action} {part.name}: left over from an interrupted apply"
            leftover_actions.append(Change(member, key, "~", Effect[action.upper()], description))
    return (*part_changes, *update_restarts, *leftover_actions)


def _make_change(member: Member, part: Part, host_state: HostState, secret_names: Mapping[str, str]) -> Change:
    state = host_state.states[key_of(part)]
    action = "+" if state["state"] == "absent" else "~"
    reason = state.get("variables") or state.get("reason")
    description = describe_part(part) + (f" ({reason})" if reason else "")
    diff = _diff_file(part, state, secret_names) if isinstance(part, File) else ""
    effect = _effect_of_change(member, part, host_state)
    return Change(member, key_of(part), action, effect, description, diff, _has_drifted(part, host_state))


def _effect_of_change(member: Member, part: Part, host_state: HostState) -> Effect:
    if isinstance(part, (File, Link, Archive)) and part.unit:
        unit = host_state.states.get(f"unit:{part.unit}", {"state": "same"})
        # A unit that does not run cannot be interrupted.
        if unit["state"] != "same" and not unit.get("active"):
            return Effect.NONE
        if isinstance(part, Archive):
            return Effect.RESTART if host_state.states[key_of(part)].get("live") else Effect.NONE
        return Effect.NONE if host_state.states[key_of(part)].get("reason") == "comments" else part.effect
    return part.effect if isinstance(part, Step) and _is_running(member, host_state) else Effect.NONE


def _dependent_step_changes(
    member: Member, parts: Iterable[Part], host_state: HostState, direct_changes: tuple[Change, ...]
) -> Iterator[Change]:
    """Yield changes for steps that are up to date now, but must run because a file they read will change."""
    changed = {change.key for change in direct_changes}
    steps = [part for part in parts if isinstance(part, Step) and key_of(part) not in changed]
    for step in steps:
        if changed_inputs := [argument for argument in step.argv[1:] if f"file:{argument}" in changed]:
            description = f"{describe_part(step)} (its input {changed_inputs[0]} changes)"
            yield Change(member, key_of(step), "~", _effect_of_change(member, step, host_state), description)


def _is_running(member: Member, host_state: HostState) -> bool:
    """Return whether a member counts as running: at least one of its units is in the wanted state."""
    units = (name for name, entry in host_state.ledger["units"].items() if entry["member"] == member.name)
    return any(host_state.states.get(f"unit:{name}", {}).get("state") == "same" for name in units)


def _has_drifted(part: Part, host_state: HostState) -> bool:
    """Return whether a differing part was changed since Holdfast last wrote it."""
    if not host_state.ledger["design"]:
        return False
    if isinstance(part, File | Program):
        written_sha256 = host_state.ledger["files"].get(part.path, {}).get("sha256")
        return bool(written_sha256) and host_state.states[key_of(part)].get("sha256", "") != written_sha256
    return isinstance(part, Unit) and part.name in host_state.ledger["units"]


def _diff_file(part: File, state: Mapping[str, Any], secret_names: Mapping[str, str]) -> str:
    if part.sensitive or "text" not in state:
        return ""
    before = redact_secrets(state["text"], secret_names).splitlines(keepends=True)
    # An imported secret may be an ordinary word or address, which must not look like a change.
    after = redact_secrets(unescape_content(part.content), secret_names).splitlines(keepends=True)
    lines = list(unified_diff(before, after, f"{part.path} (now)", f"{part.path} (wanted)", n=2))
    # In a file with secrets, a removed line may hold an old secret that can no longer be recognised.
    return "".join(_hide_removed_line(line) if values_in(part.content) else line for line in lines)


def _hide_removed_line(line: str) -> str:
    return "-(a line that may hold a secret)\n" if line.startswith("-") and not line.startswith("---") else line


def redact_secrets(text: str, secret_names: Mapping[str, str]) -> str:
    """Return a text with every secret value replaced by its placeholder, ``@@NAME@@``."""
    for secret, name in sorted(secret_names.items(), key=lambda item: -len(item[0])):
        text = text.replace(secret, value_mark(name))
    return text


def _plan_removals(host: str, host_state: HostState) -> tuple[list[Change], list[str]]:
    changes: list[Change] = []
    notes: list[str] = []
    for path, current_sha256 in host_state.obsolete_files.items():
        entry = host_state.ledger["files"][path]
        member = _parse_member(entry["member"])
        if current_sha256 in ("", entry["sha256"]):
            changes.append(Change(member, f"file:{path}", "-", Effect.NONE, f"file {path}, no longer in the design"))
        else:
            notes.append(f"{host}: {path} is no longer in the design but was changed by hand; it is left alone")
    for name, entry in host_state.ledger["units"].items():
        if f"unit:{name}" not in host_state.states:
            description = f"unit {name} stopped and disabled, no longer in the design (its data stays)"
            changes.append(Change(_parse_member(entry["member"]), f"unit:{name}", "-", Effect.RESTART, description))
    return changes, notes


def _describe_removed_applications(design: Design, changes: Iterable[Change]) -> list[str]:
    """Return a note for each application that is no longer in the design.

    The design knows nothing about a removed component, so an application is recognized by the name of its unit.
    """
    names = {
        change.member.component
        for change in changes
        if change.action == "-" and change.key in ("unit:app.service", f"unit:app-{change.member.component}.service")
    }
    return [
        f"application {name} is removed. To export it, run holdfast app export with the previous cluster file first. "
        "Its database, users, files and releases stay: docs/how-to/several-apps.md shows how to delete them"
        for name in sorted(names - design.components.keys())
    ]


def _plan_takeover(service: Mapping[str, Any]) -> Change:
    """Return the change that stops an unmanaged service which conflicts with the design."""
    member = _parse_member(service["member"])
    name = f"{service['unit']} ({service['description']})" if service["description"] else service["unit"]
    ports = f" on port {' and '.join(service['ports'])}" if service["ports"] else ""
    data_note = f"its data stays in {service['folder']}" if service["folder"] else "its files stay"
    description = (
        f"{name} runs{ports} and is not managed by Holdfast: it will be stopped; "
        f"{data_note}, but will not be used by {member.name}"
    )
    return Change(member, f"{FOREIGN_KEY_PREFIX}{service['unit']}", "-", Effect.TAKEOVER, description)


def _parse_member(name: str) -> Member:
    component, _, host = name.partition("@")
    return Member(component, host)


def parse_saved_plan(data: Mapping[str, Any]) -> Plan:
    """Rebuild a plan from its saved form. Raises KeyError or ValueError if ``data`` is not a plan."""
    changes = tuple(
        Change(
            _parse_member(entry["member"]),
            entry["key"],
            entry["action"],
            Effect[entry["effect"].upper()],
            entry["what"],
            entry["diff"],
            entry["drift"],
        )
        for entry in data["changes"]
    )
    moves = tuple(data.get("moves", ()))
    return Plan(data["cluster"], data["digest"], changes, tuple(data["notes"]), data["unreachable"], moves)


def with_roles(plan: Plan, design: Design, readings: Mapping[Member, Reading]) -> Plan:
    """Return the plan adjusted for roles: a leader's restart gets `Effect.FAILOVER` if it needs a switchover."""
    return replace(plan, changes=tuple(_with_role(change, plan, design, readings) for change in plan.changes))


def _with_role(change: Change, plan: Plan, design: Design, readings: Mapping[Member, Reading]) -> Change:
    component = design.components.get(change.member.component)
    role = readings[change.member].role if change.member in readings else ""
    if not component or role not in component.leading.roles or change.effect is not Effect.RESTART:
        return change
    if change.member in design.contexts and len(design.contexts[change.member].peers) < 2:
        return replace(change, description=f"{change.description}; no other member can take over meanwhile")
    description = f"{change.description}; {change.member.name} is {role}"
    diffs = "".join(other.diff for other in plan.changes if other.member == change.member)
    if change.key.startswith("step:") and (reason := component.leading.in_place_reason(diffs)):
        description += f" and restarts without a switchover, so writes stop until it is back: {reason}"
        return replace(change, description=description)
    return replace(change, effect=Effect.FAILOVER, description=description)


def is_stale(old_plan: Plan, new_plan: Plan) -> bool:
    """Return whether a fresh plan would do something other than the one that was confirmed.

    A package that has been installed meanwhile makes no difference. A build installs those that it needs itself.
    """
    remaining = set(new_plan.changes)
    changes = tuple(change for change in old_plan.changes if change in remaining or not change.is_installation)
    return replace(old_plan, changes=changes).fingerprint != new_plan.fingerprint


def describe_stale_plan(old_plan: Plan, new_plan: Plan) -> str:
    """Describe how a fresh plan differs from the earlier one."""
    old, new = set(old_plan.changes), set(new_plan.changes)
    lines = [f"no longer needed: {_format_change(change)}" for change in old_plan.changes if change not in new]
    lines += [f"new: {_format_change(change)}" for change in new_plan.changes if change not in old]
    lines += [f"new: {move}" for move in new_plan.moves if move not in old_plan.moves]
    if old_plan.digest != new_plan.digest:
        lines.insert(0, f"the design is now {new_plan.digest[:12]}, the plan was made for {old_plan.digest[:12]}")
    return "the plan is stale:\n" + "\n".join(f"  {line}" for line in lines)


def _format_change(change: Change) -> str:
    return f"{change.action} {change.member.name} {change.description}"
