"""Planning: what would have to change on the servers, each change with its effect. Pure."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from difflib import unified_diff
from hashlib import sha256
from typing import Any

from holdfast.design.design import Design
from holdfast.design.render import sentence
from holdfast.model.member import Member
from holdfast.model.parts import Archive, Effect, File, Link, Part, Step, Unit, key_of, readable, value, values_in
from holdfast.model.probes import Reading
from holdfast.runner.manifest import is_on_servers

# Begins the key of a change that ends what is not ours.
FOREIGN = "foreign:"


@dataclass(frozen=True, slots=True)
class HostState:
    """What a server answered to a look: state of every part, left-over files, its ledger, and others' services."""

    states: Mapping[str, Mapping[str, Any]]
    extra: Mapping[str, str]
    ledger: Mapping[str, Any]
    foreign: tuple[Mapping[str, Any], ...] = ()


@dataclass(frozen=True, slots=True)
class Change:
    """One change: ``action`` is ``+`` (make), ``~`` (change) or ``-`` (remove); ``drift``: somebody else's doing."""

    member: Member
    key: str
    action: str
    effect: Effect
    what: str
    diff: str = ""
    drift: bool = False

    @property
    def migrates(self) -> bool:
        """Whether it is a command that runs once for all hosts, such as `before_release`."""
        return self.key.startswith("once:")

    @property
    def is_intrusive(self) -> bool:
        """Whether customers could notice it. A command that was given for something else must not make it."""
        return self.effect >= Effect.RESTART or self.migrates

    def as_json(self) -> dict[str, Any]:
        """Return the change as plain data."""
        data = {name: getattr(self, name) for name in ("key", "action", "what", "diff", "drift")}
        return {"member": self.member.name, "host": self.member.host, "effect": self.effect.word} | data


@dataclass(frozen=True, slots=True)
class Plan:
    """All changes, in the order they would be made; notes; and hosts that did not answer, with the reason.

    ``moves``: how members join and leave on the way, in words. ``new_hosts``: those that Holdfast has never changed.
    ``unfinished``: a server has the cluster's state from the middle of a command, which even an empty plan must end.
    """

    cluster: str
    digest: str
    changes: tuple[Change, ...]
    notes: tuple[str, ...] = ()
    unreachable: Mapping[str, str] = field(default_factory=dict)
    moves: tuple[str, ...] = ()
    new_hosts: tuple[str, ...] = ()
    unfinished: bool = False

    @property
    def empty(self) -> bool:
        """Whether nothing has to change."""
        return not self.changes and not self.moves

    @property
    def takeovers(self) -> tuple[Change, ...]:
        """The changes that end what somebody else runs."""
        return tuple(change for change in self.changes if change.effect is Effect.TAKEOVER)

    @property
    def fingerprint(self) -> str:
        """A digest of the changes: two plans with the same one do the same.

        Why a step is due is left out: servers that are just coming up say something else each second. So is what is
        run once for all hosts: an interrupted run of the same command may still be at it.
        """
        left = (each for each in self.changes if not each.migrates)
        changes = [each.as_json() | ({"what": ""} if each.key.startswith("step:") else {}) for each in left]
        return sha256(json.dumps([*changes, *self.moves], sort_keys=True).encode()).hexdigest()

    def as_json(self) -> dict[str, Any]:
        """Return the plan as stable JSON data (``schema_version`` 1); the form in which it is saved."""
        return {
            "schema_version": 1,
            "cluster": self.cluster,
            "digest": self.digest,
            "fingerprint": self.fingerprint,
            "changes": [change.as_json() for change in self.changes],
            "moves": list(self.moves),
            "notes": list(self.notes),
            "unreachable": dict(self.unreachable),
        }


def make_plan(
    design: Design, host_states: Mapping[str, HostState], unreachable: Mapping[str, str], hidden: Mapping[str, str]
) -> Plan:
    """Compare a design with what was seen. ``hidden`` maps secret values to their names."""
    changes: list[Change] = []
    notes: list[str] = []
    for host in (host.name for host in design.spec.hosts if host.name in host_states):
        gone, refused = _removals(host, host_states[host])
        notes += refused
        changes += (*gone, *map(_takeover, host_states[host].foreign))
        for member in design.on(host):
            parts = design.parts[member]
            own = member_changes(member, parts, host_states[host], hidden)
            place = {key_of(part): number for number, part in enumerate(parts)}
            own += _followers(member, parts, host_states[host], own)
            changes += sorted(own, key=lambda change: place[change.key])
    ordered = sorted(changes, key=lambda change: (change.effect is not Effect.TAKEOVER, _stage(design, change)))
    new = tuple(
        sorted(host for host, each in host_states.items() if not (each.ledger["vault"] or each.ledger["design"]))
    )
    unfinished = any(each.ledger.get("state", {}).get("interim") for each in host_states.values())
    return Plan(
        design.spec.name,
        design.digest,
        tuple(ordered),
        tuple(notes),
        unreachable,
        new_hosts=new,
        unfinished=unfinished,
    )


def _stage(design: Design, change: Change) -> int:
    for index, stage in enumerate(design.stages):
        if change.member.component in stage:
            return index
    return -1


def member_changes(
    member: Member, parts: Iterable[Part], host_state: HostState, hidden: Mapping[str, str]
) -> tuple[Change, ...]:
    """Return the changes of one member, owed reloads and restarts of an interrupted apply among them."""
    own = tuple(part for part in parts if is_on_servers(part))
    found = tuple(
        _change(member, part, host_state, hidden)
        for part in own
        if host_state.states[key_of(part)]["state"] != "same"
    )
    changed = {change.key for change in found}
    behind = tuple(
        Change(member, key_of(part), "~", Effect.RESTART, f"restart {part.name}: an update has replaced {file}")
        for part in own
        if isinstance(part, Unit) and (file := host_state.states[key_of(part)].get("outdated"))
    )
    changed |= {change.key for change in behind}
    owed = tuple(
        Change(
            member,
            key_of(part),
            "~",
            Effect[word.upper()],
            f"{word} {part.name}: left over from an interrupted apply",
        )
        for part in own
        if isinstance(part, Unit)
        and key_of(part) not in changed
        and (word := host_state.ledger["owed"].get(part.name, "none")) != "none"
    )
    return found + behind + owed


def _change(member: Member, part: Part, host_state: HostState, hidden: Mapping[str, str]) -> Change:
    state = host_state.states[key_of(part)]
    absent = state["state"] == "absent"
    words = sentence(part) + (f" ({state['why']})" if state.get("why") else "")
    diff = _diff(part, state, hidden) if isinstance(part, File) else ""
    return Change(
        member,
        key_of(part),
        "+" if absent else "~",
        _effect(member, part, host_state),
        words,
        diff,
        _drifted(part, host_state),
    )


def _effect(member: Member, part: Part, host_state: HostState) -> Effect:
    if isinstance(part, (File, Link, Archive)) and part.unit:
        unit = host_state.states.get(f"unit:{part.unit}", {"state": "same"})
        # A unit that does not run cannot be interrupted.
        if unit["state"] != "same" and not unit.get("active"):
            return Effect.NONE
        if isinstance(part, Archive):
            return Effect.RESTART if host_state.states[key_of(part)].get("live") else Effect.NONE
        return part.effect
    return part.effect if isinstance(part, Step) and _runs(member, host_state) else Effect.NONE


def _followers(
    member: Member, parts: Iterable[Part], host_state: HostState, own: tuple[Change, ...]
) -> tuple[Change, ...]:
    """Return the steps that will have to run because a file they read changes; now their state looks right."""
    changed = {change.key for change in own}
    steps = [part for part in parts if isinstance(part, Step) and key_of(part) not in changed]
    return tuple(
        Change(
            member,
            key_of(step),
            "~",
            _effect(member, step, host_state),
            f"{sentence(step)} (its input {read[0]} changes)",
        )
        for step in steps
        if (read := [word for word in step.argv[1:] if f"file:{word}" in changed])
    )


def _runs(member: Member, host_state: HostState) -> bool:
    units = (name for name, entry in host_state.ledger["units"].items() if entry["member"] == member.name)
    return any(host_state.states.get(f"unit:{name}", {}).get("state") == "same" for name in units)


def _drifted(part: Part, host_state: HostState) -> bool:
    """Return whether the machine differs from what Holdfast itself left there."""
    if not host_state.ledger["design"]:
        return False
    if isinstance(part, File):
        written = host_state.ledger["files"].get(part.path, {}).get("sha256")
        return bool(written) and host_state.states[key_of(part)].get("sha256", "") != written
    return isinstance(part, Unit) and part.name in host_state.ledger["units"]


def _diff(part: File, state: Mapping[str, Any], hidden: Mapping[str, str]) -> str:
    if part.sensitive or "text" not in state:
        return ""
    before = redacted(state["text"], hidden).splitlines(keepends=True)
    after = readable(part.content).splitlines(keepends=True)
    lines = list(unified_diff(before, after, f"{part.path} (now)", f"{part.path} (wanted)", n=2))
    # An old line of a file that holds secrets may hold an older secret that nobody can recognise any more.
    return "".join(_without_secret(line) if values_in(part.content) else line for line in lines)


def _without_secret(line: str) -> str:
    return "-(a line that may hold a secret)\n" if line.startswith("-") and not line.startswith("---") else line


def redacted(text: str, hidden: Mapping[str, str]) -> str:
    """Return a text with every secret value replaced by its mark."""
    for secret, name in sorted(hidden.items(), key=lambda each: -len(each[0])):
        text = text.replace(secret, value(name))
    return text


def _removals(host: str, host_state: HostState) -> tuple[list[Change], list[str]]:
    changes: list[Change] = []
    notes: list[str] = []
    for path, present in host_state.extra.items():
        entry = host_state.ledger["files"][path]
        member = _member(entry["member"])
        if present in ("", entry["sha256"]):
            changes.append(Change(member, f"file:{path}", "-", Effect.NONE, f"file {path}, no longer in the design"))
        else:
            notes.append(f"{host}: {path} is no longer in the design but was changed by hand; it is left alone")
    for name, entry in host_state.ledger["units"].items():
        if f"unit:{name}" not in host_state.states:
            words = f"unit {name} stopped and disabled, no longer in the design (its data stays)"
            changes.append(Change(_member(entry["member"]), f"unit:{name}", "-", Effect.RESTART, words))
    return changes, notes


def _takeover(found: Mapping[str, Any]) -> Change:
    """Say what runs where the design wants something else, and what becomes of it."""
    member = _member(found["member"])
    name = f"{found['unit']} ({found['words']})" if found["words"] else found["unit"]
    ports = f" on port {' and '.join(found['ports'])}" if found["ports"] else ""
    data = f"its data stays in {found['folder']}" if found["folder"] else "its files stay"
    words = f"{name} runs{ports} and is not Holdfast's: it is stopped; {data}, but {member.name} uses none of it"
    return Change(member, f"{FOREIGN}{found['unit']}", "-", Effect.TAKEOVER, words)


def _member(name: str) -> Member:
    component, _, host = name.partition("@")
    return Member(component, host)


def saved_plan(data: Mapping[str, Any]) -> Plan:
    """Return a plan from the form in which it was saved. Raises KeyError or ValueError when it is none."""
    changes = tuple(
        Change(
            _member(each["member"]),
            each["key"],
            each["action"],
            Effect[each["effect"].upper()],
            each["what"],
            each["diff"],
            each["drift"],
        )
        for each in data["changes"]
    )
    moves = tuple(data.get("moves", ()))
    return Plan(data["cluster"], data["digest"], changes, tuple(data["notes"]), data["unreachable"], moves)


def with_roles(plan: Plan, design: Design, readings: Mapping[Member, Reading]) -> Plan:
    """Return the plan with restarts of leading members named as what they are: failovers (by switchover)."""
    return replace(plan, changes=tuple(_with_role(change, plan, design, readings) for change in plan.changes))


def _with_role(change: Change, plan: Plan, design: Design, readings: Mapping[Member, Reading]) -> Change:
    component = design.components.get(change.member.component)
    role = readings[change.member].role if change.member in readings else ""
    if component and role in component.leading.roles and change.effect is Effect.RESTART:
        if change.member in design.contexts and len(design.contexts[change.member].peers) < 2:
            return replace(change, what=f"{change.what}; no other member can take over meanwhile")
        diffs = "".join(each.diff for each in plan.changes if each.member == change.member)
        if change.key.startswith("step:") and (why := component.leading.in_place(diffs)):
            cost = "restarts without a switchover, so writes stop until it is back"
            return replace(change, what=f"{change.what}; {change.member.name} is {role} and {cost}: {why}")
        return replace(change, effect=Effect.FAILOVER, what=f"{change.what}; {change.member.name} is {role}")
    return change


def what_changed(planned: Plan, fresh: Plan) -> str:
    """Say in words how two plans differ."""
    old, new = set(planned.changes), set(fresh.changes)
    lines = [f"no longer needed: {_words(change)}" for change in planned.changes if change not in new]
    lines += [f"new: {_words(change)}" for change in fresh.changes if change not in old]
    lines += [f"new: {move}" for move in fresh.moves if move not in planned.moves]
    if planned.digest != fresh.digest:
        lines.insert(0, f"the design is now {fresh.digest[:12]}, the plan was made for {planned.digest[:12]}")
    return "the plan is stale:\n" + "\n".join(f"  {line}" for line in lines)


def _words(change: Change) -> str:
    return f"{change.action} {change.member.name} {change.what}"
