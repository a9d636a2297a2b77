"""Rules for versioned registers that are updated by compare-and-set.

A register holds a value and a version number. Every successful write raises the version by one.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from holdfast.common.grouping import group_by_key
from holdfast.testing.drills.check.linearizability import RegisterState, find_linearization, version_of
from holdfast.testing.drills.check.messages import abbreviate, format_time, make_result, unknown_result
from holdfast.testing.drills.check.values import RegisterHistory, RegisterRead, RegisterWrite, require_ordered_times
from holdfast.testing.drills.history import Outcome
from holdfast.testing.drills.record import CheckResult

MAX_SEARCH_OPERATIONS = 5_000
"""The linearizability search skips registers with more operations than this."""


@dataclass(frozen=True, slots=True)
class Register:
    """The history of one register.

    - ``initial_state``, ``final_state``: its (value, version) at the start and at the end. ``final_state`` is None
      if the register could not be read at the end.
    - ``acked_writes``, ``indeterminate_writes``: the writes that succeeded, and those of unknown outcome.
    - ``is_missing``: whether the final read succeeded but did not contain this register.
    """

    key: str
    initial_state: RegisterState
    acked_writes: tuple[RegisterWrite, ...]
    indeterminate_writes: tuple[RegisterWrite, ...]
    reads: tuple[RegisterRead, ...]
    final_state: RegisterState | None
    is_missing: bool

    @property
    def initial_version(self) -> int:
        """The register's version at the start."""
        _, version = self.initial_state
        return version

    @property
    def operation_count(self) -> int:
        """The number of reads, acknowledged writes and indeterminate writes."""
        return len(self.acked_writes) + len(self.indeterminate_writes) + len(self.reads)


@dataclass(frozen=True, slots=True)
class VersionEvent:
    """An operation with a known version: a write that created it (``is_write``), or a read that saw it."""

    started_s: float
    ended_s: float
    version: int
    is_write: bool
    session: str

    @property
    def description(self) -> str:
        """A description of the event for messages."""
        verb = "created" if self.is_write else "read"
        return f"version {self.version} {verb} by {self.session} at {format_time(self.started_s)}"


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule that checks one register at a time.

    - ``count_items``: counts the operations that the rule checks. The sum over all registers replaces ``{total}`` in
      ``kept_text`` and ``broken_text``, the messages for a rule that was kept or broken.
    - ``find_violations``: describes the violations. Their number replaces ``{count}`` in ``broken_text``.
    - ``unknown_text``: the message if there was nothing to check.
    """

    name: str
    count_items: Callable[[Register], int]
    find_violations: Callable[[Register], Iterable[str]]
    kept_text: str
    broken_text: str
    unknown_text: str


def check_register(history: RegisterHistory, max_operations: int = MAX_SEARCH_OPERATIONS) -> tuple[CheckResult, ...]:
    """Check a register history and return one result per rule, in a fixed order.

    The linearizability search skips registers with more than ``max_operations`` operations. Raises ValueError if a
    register has no initial value, an acknowledged write has no version, or an operation ended before it began.
    """
    registers = split_by_register(history)
    return (*(_apply_rule(rule, registers) for rule in RULES), _check_linearizable(registers, max_operations))


def split_by_register(history: RegisterHistory) -> tuple[Register, ...]:
    """Validate the history and split it by register, sorted by key."""
    _validate_history(history)
    writes = group_by_key((write.key, write) for write in sorted(history.writes, key=lambda write: write.started_s))
    reads = group_by_key((read.key, read) for read in sorted(history.reads, key=lambda read: read.started_s))
    return tuple(
        Register(
            key=key,
            initial_state=initial,
            acked_writes=tuple(write for write in writes.get(key, ()) if write.outcome is Outcome.OK),
            indeterminate_writes=tuple(
                write for write in writes.get(key, ()) if write.outcome is Outcome.INDETERMINATE
            ),
            reads=tuple(reads.get(key, ())),
            final_state=history.final_states.get(key),
            is_missing=bool(history.final_states) and key not in history.final_states,
        )
        for key, initial in sorted(history.initial_states.items())
    )


def _validate_history(history: RegisterHistory) -> None:
    operations: tuple[RegisterWrite | RegisterRead, ...] = (*history.writes, *history.reads)
    for operation in operations:
        if operation.key not in history.initial_states:
            raise ValueError(f"register {operation.key} has no initial value")
    require_ordered_times(operations)
    for write in history.writes:
        if write.outcome is Outcome.OK:
            version_of(write)  # Raises ValueError if the write has no version.


def _apply_rule(rule: Rule, registers: Sequence[Register]) -> CheckResult:
    total = sum(rule.count_items(register) for register in registers)
    if not total:
        return unknown_result(rule.name, rule.unknown_text)
    violations = [f"{register.key}: {text}" for register in registers for text in rule.find_violations(register)]
    # `str.format` cannot be used here, because {count} must remain for `make_result` to fill in.
    broken_text = rule.broken_text.replace("{total}", str(total))
    return make_result(rule.name, violations, rule.kept_text.format(total=total), broken_text)


def _find_duplicate_versions(register: Register) -> Iterator[str]:
    """Describe each version that was acknowledged twice.

    Such a version shows that two leaders accepted writes, and that one of the two updates is lost.
    """
    for version, group in groupby(sorted(register.acked_writes, key=version_of), key=version_of):
        writers = [f"{write.session} at {format_time(write.ended_s)}" for write in group]
        if len(writers) > 1:
            yield f"version {version} was acknowledged to {abbreviate(writers)}"


def _values_by_version(register: Register) -> dict[int, str]:
    """Return the values of the initial version and of the versions that acknowledged writes created."""
    initial_value, initial_version = register.initial_state
    return {initial_version: initial_value} | {version_of(write): write.value for write in register.acked_writes}


def _find_value_conflicts(register: Register) -> Iterator[str]:
    """Describe operations that disagree on the value of a version, and reads of values that were never written."""
    values = _values_by_version(register)
    for write in register.acked_writes:
        previous_value = values.get(version_of(write) - 1, write.expected_value)
        if previous_value != write.expected_value:
            yield (
                f"{write.session} expected {write.expected_value} when it created version {write.version}, "
                f"but the previous value was {previous_value}"
            )
    written_or_read_values = dict(values)
    for read in register.reads:
        # If no acknowledged write created this version, its first read determines its value.
        known_value = written_or_read_values.setdefault(read.version, read.value)
        if known_value != read.value:
            yield f"version {read.version} was read as {read.value} by {read.session}, but it is {known_value}"
        elif read.version not in values and not _may_have_been_written(register, read.value, read.ended_s):
            yield f"{read.value} was read by {read.session} at {format_time(read.started_s)}, but was never written"


def _may_have_been_written(register: Register, value: str, until_s: float) -> bool:
    """Return whether an indeterminate write of ``value`` had begun by ``until_s``."""
    return any(write.value == value and write.started_s <= until_s for write in register.indeterminate_writes)


def _version_events(register: Register) -> tuple[VersionEvent, ...]:
    write_events = [
        VersionEvent(write.started_s, write.ended_s, version_of(write), is_write=True, session=write.session)
        for write in register.acked_writes
    ]
    read_events = [
        VersionEvent(read.started_s, read.ended_s, read.version, is_write=False, session=read.session)
        for read in register.reads
    ]
    return tuple(sorted((*write_events, *read_events), key=lambda event: event.started_s))


def _find_stale_events(register: Register) -> Iterator[tuple[VersionEvent, str]]:
    """Yield (event, description) for each event whose version was already outdated when the event began.

    A write must create a higher version than the newest known one. A read must see at least the newest known one.
    """
    events = _version_events(register)
    by_end_time = sorted(events, key=lambda event: event.ended_s)
    newest_version, newest_description = register.initial_version, "the initial version"
    cursor = 0
    for event in events:
        # Advance over all events that ended before this one began.
        while by_end_time[cursor].ended_s < event.started_s:
            if by_end_time[cursor].version > newest_version:
                newest_version, newest_description = by_end_time[cursor].version, by_end_time[cursor].description
            cursor += 1
        min_version = newest_version + 1 if event.is_write else newest_version
        if event.version < min_version:
            yield event, f"{event.description} after {newest_description}"


def _find_final_conflicts(register: Register) -> Iterator[str]:
    """Describe each way in which the register's final state contradicts its reads and writes.

    The final state must be the newest known version, or a later one that an indeterminate write created.
    """
    if register.is_missing:
        yield "it is missing from the final read"
    if register.final_state is None:
        return
    value, version = register.final_state
    values = _values_by_version(register)
    newest_version = max((event.version for event in _version_events(register)), default=register.initial_version)
    if version < newest_version:
        yield f"it ended with version {version}, but version {newest_version} was known"
    if values.get(version, value) != value:
        yield f"its final value is {value}, but version {version} had the value {values[version]}"
    if version not in values and not any(write.value == value for write in register.indeterminate_writes):
        yield f"its final value is {value}, which was never written"
    # Each version that no acknowledged write created must come from an indeterminate write.
    acked_count = sum(register.initial_version < known_version <= version for known_version in values)
    unacked_count = version - register.initial_version - acked_count
    if unacked_count > len(register.indeterminate_writes):
        yield (
            f"{unacked_count} of its versions were never acknowledged, "
            f"but only {len(register.indeterminate_writes)} writes have an unknown outcome"
        )


RULES = (
    Rule(
        name="register writers",
        count_items=lambda register: len(register.acked_writes),
        find_violations=_find_duplicate_versions,
        kept_text="Each of {total} acknowledged versions has one writer.",
        broken_text=(
            "{count} versions were acknowledged to two writers ({total} acknowledgements): an update is lost."
        ),
        unknown_text="No write to a register was acknowledged.",
    ),
    Rule(
        name="register values",
        count_items=lambda register: len(register.acked_writes) + len(register.reads),
        find_violations=_find_value_conflicts,
        kept_text="{total} acknowledgements and reads agree on the value of each version.",
        broken_text="{count} of {total} acknowledgements and reads contradict others about a value.",
        unknown_text="No register was written or read.",
    ),
    Rule(
        name="register order",
        count_items=lambda register: len(register.acked_writes),
        find_violations=lambda register: (text for event, text in _find_stale_events(register) if event.is_write),
        kept_text="The versions of {total} acknowledged writes are in chronological order.",
        broken_text="{count} of {total} acknowledged writes created a version that was already outdated.",
        unknown_text="No write to a register was acknowledged.",
    ),
    Rule(
        name="register stale",
        count_items=lambda register: len(register.reads),
        find_violations=lambda register: (text for event, text in _find_stale_events(register) if not event.is_write),
        kept_text="Each of {total} reads saw the newest version known when it began, or a newer one.",
        broken_text="{count} of {total} reads saw an older version than was known when they began.",
        unknown_text="No register was read.",
    ),
    Rule(
        name="register final",
        count_items=lambda register: 1 if register.is_missing or register.final_state else 0,
        find_violations=_find_final_conflicts,
        kept_text="{total} registers ended in the state that was acknowledged.",
        broken_text="{count} contradictions between the final state of {total} registers and their acknowledgements.",
        unknown_text="No register could be read at the end.",
    ),
)


def _check_linearizable(registers: Sequence[Register], max_operations: int) -> CheckResult:
    name, total = "register linearizable", sum(register.operation_count for register in registers)
    if not total:
        return unknown_result(name, "No register was written or read.")
    violations, unchecked_keys = [], []
    for register in registers:
        if register.operation_count > max_operations:
            unchecked_keys.append(register.key)
            continue
        writes = register.acked_writes + register.indeterminate_writes
        result = find_linearization(register.initial_state, writes, register.reads, register.final_state)
        if result.linearizable is None:
            unchecked_keys.append(register.key)
        elif not result.linearizable:
            last_value, last_version = result.register
            ending = f"ending at version {last_version} ({last_value})"
            violations.append(
                f"{register.key}: the longest valid order has only {result.ordered_calls} operations, {ending}"
            )
    if unchecked_keys and not violations:
        scope = f"{abbreviate(unchecked_keys)} (of {len(registers)} registers)"
        return unknown_result(name, f"Too large for the linearizability search: {scope}.")
    return make_result(
        name,
        violations,
        f"For each of {len(registers)} registers, there is a valid sequential order ({total} operations).",
        f"{{count}} of {len(registers)} registers have no valid sequential order ({total} operations).",
    )
