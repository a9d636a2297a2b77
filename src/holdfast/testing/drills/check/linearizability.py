"""Search for a linearization of a register's history (the algorithm of Wing and Gong, with Lowe's memoization).

A register holds a value and a version. Every write is a compare-and-set, which raises the version by one. An order of
the operations is a linearization if it meets three conditions:

- It respects real time: an operation that ended before another began comes first.
- Every acknowledged write finds its expected value, and creates the version that it returned.
- Every read sees the current value and version.

An indeterminate write, whose outcome the client never learned, may take effect at any time after its start, or never.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.testing.drills.check.values import RegisterRead, RegisterWrite
from holdfast.testing.drills.history import Outcome

MAX_STATES = 100_000
"""The search gives up without a result after this many states."""

# The value and the version of a register.
RegisterState = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Call:
    """A read or an acknowledged write to linearize.

    ``state_after`` is the register's (value, version) after the operation. ``expected_value`` is the value that a
    compare-and-set must find; it is None for a read.
    """

    started_s: float
    ended_s: float
    state_after: RegisterState
    expected_value: str | None = None


@dataclass(frozen=True, slots=True)
class SearchState:
    """A node of the search: the operations that have been put in order so far.

    - ``ordered_bits``: a bitset of the calls that are already in the order.
    - ``indeterminate_bits``: a bitset of the indeterminate writes that are assumed to have taken effect.
    - ``register``: the register's (value, version) after these operations.
    """

    ordered_bits: int
    indeterminate_bits: int
    register: RegisterState

    @property
    def ordered_count(self) -> int:
        """The number of calls that are already in the order."""
        return self.ordered_bits.bit_count()


@dataclass(frozen=True, slots=True)
class SearchProblem:
    """The input of the search.

    - ``calls``: the reads and the acknowledged writes, sorted by start time.
    - ``indeterminate_writes``: the writes of unknown outcome, grouped by the value that they expect. Each is paired
      with its position in `SearchState.indeterminate_bits`.
    - ``acked_versions``: the versions that acknowledged writes created.
    """

    calls: tuple[Call, ...]
    indeterminate_writes: Mapping[str, Sequence[tuple[int, RegisterWrite]]]
    acked_versions: frozenset[int]


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The result of the search.

    ``linearizable`` is None if the search gave up. ``ordered_calls`` counts the calls in the longest valid order that
    was found, and ``register`` is the register's (value, version) at the end of that order.
    """

    linearizable: bool | None
    ordered_calls: int
    register: RegisterState


def find_linearization(
    initial: RegisterState,
    writes: Sequence[RegisterWrite],
    reads: Sequence[RegisterRead],
    final: RegisterState | None,
) -> SearchResult:
    """Search for a linearization of one register. ``final`` is its state in the end, or None if it was not read."""
    problem = _build_problem(writes, reads, final)
    furthest = start = _apply_reads(problem, SearchState(ordered_bits=0, indeterminate_bits=0, register=initial))
    stack, visited = [start], {start}
    while stack:
        state = stack.pop()
        furthest = max(furthest, state, key=lambda candidate: candidate.ordered_count)
        if state.ordered_count == len(problem.calls):
            return SearchResult(linearizable=True, ordered_calls=len(problem.calls), register=state.register)
        if len(visited) > MAX_STATES:
            return SearchResult(linearizable=None, ordered_calls=furthest.ordered_count, register=furthest.register)
        successors = {_apply_reads(problem, candidate) for candidate in _write_successors(problem, state)} - visited
        visited |= successors
        stack.extend(sorted(successors, key=lambda candidate: (candidate.ordered_bits, candidate.indeterminate_bits)))
    return SearchResult(linearizable=False, ordered_calls=furthest.ordered_count, register=furthest.register)


def _build_problem(
    writes: Sequence[RegisterWrite], reads: Sequence[RegisterRead], final: RegisterState | None
) -> SearchProblem:
    acked_writes = [write for write in writes if write.outcome is Outcome.OK]
    calls = [
        Call(write.started_s, write.ended_s, (write.value, version_of(write)), write.expected_value)
        for write in acked_writes
    ]
    calls += [Call(read.started_s, read.ended_s, (read.value, read.version)) for read in reads]
    if final:
        # The final state counts as a read that follows all other operations.
        calls.append(Call(math.inf, math.inf, final))
    indeterminate_writes = (write for write in writes if write.outcome is Outcome.INDETERMINATE)
    return SearchProblem(
        tuple(sorted(calls, key=lambda call: call.started_s)),
        group_by_key(
            (write.expected_value, (position, write)) for position, write in enumerate(indeterminate_writes)
        ),
        frozenset(map(version_of, acked_writes)),
    )


def version_of(write: RegisterWrite) -> int:
    """Return the version that an acknowledged write created. Raises ValueError if the write has none."""
    if write.version is None:
        raise ValueError(f"an acknowledged write of {write.session} to {write.key} has no version")
    return write.version


def _ready_calls(problem: SearchProblem, ordered_bits: int) -> tuple[list[int], float]:
    """Return the positions of the calls that may come next in the order, and a deadline.

    The deadline is the earliest end time of those calls. An operation that started after it cannot come next.
    """
    deadline_s, ready_positions = math.inf, []
    # Start at the lowest bit that is not set: the first call that is not in the order yet.
    position = (~ordered_bits & (ordered_bits + 1)).bit_length() - 1
    while position < len(problem.calls) and problem.calls[position].started_s <= deadline_s:
        if not _is_bit_set(ordered_bits, position):
            ready_positions.append(position)
            deadline_s = min(deadline_s, problem.calls[position].ended_s)
        position += 1
    return ready_positions, deadline_s


def _is_bit_set(bits: int, position: int) -> bool:
    return bool((bits >> position) & 1)


def _apply_reads(problem: SearchProblem, state: SearchState) -> SearchState:
    """Extend the order by every read that may come next and that saw the register's current state.

    Reads change nothing, so the search need not try them at a later position.
    """
    ordered_bits, has_progressed = state.ordered_bits, True
    while has_progressed:
        ready_positions, _ = _ready_calls(problem, ordered_bits)
        has_progressed = False
        for position in ready_positions:
            call = problem.calls[position]
            if call.expected_value is None and call.state_after == state.register:
                ordered_bits |= 1 << position
                has_progressed = True
    return SearchState(ordered_bits, state.indeterminate_bits, state.register)


def _write_successors(problem: SearchProblem, state: SearchState) -> Iterator[SearchState]:
    """Yield the states that one more write can lead to."""
    ready_positions, deadline_s = _ready_calls(problem, state.ordered_bits)
    value, version = state.register
    for position in ready_positions:
        call = problem.calls[position]
        _, new_version = call.state_after
        if call.expected_value == value and new_version == version + 1:
            yield SearchState(state.ordered_bits | (1 << position), state.indeterminate_bits, call.state_after)
    # An indeterminate write cannot have created the same version as an acknowledged write.
    if version + 1 in problem.acked_versions:
        return
    # Indeterminate writes that expect the same value and write the same value are interchangeable. Try only one of
    # them: the others can still take effect later.
    unused_writes = [
        (position, write)
        for position, write in problem.indeterminate_writes.get(value, ())
        if not _is_bit_set(state.indeterminate_bits, position)
    ]
    position_by_new_value = {
        write.value: position for position, write in unused_writes if write.started_s <= deadline_s
    }
    for new_value, position in position_by_new_value.items():
        yield SearchState(state.ordered_bits, state.indeterminate_bits | (1 << position), (new_value, version + 1))
