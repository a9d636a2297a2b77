"""The state machine of a cutover, which moves an application's writes from its old server to the cluster.

    following → verifying → holding → closing → fenced → committed
        ↑───────────┴──────────┘         └─────────┴→ reopening → following

While *following*, copy jobs keep the cluster's data up to date. A cutover verifies those copies, makes the edge hosts
hold requests back, and closes (*fences*) the old site against writes. A job or an edge host *votes* to report that it
has finished its work for the current state.

The state is stored in a single `Record` on the old server, and each state is recorded before its action begins. The
old site is therefore closed in the states `FENCED` and `COMMITTED`. The cluster opens only after it has read
`COMMITTED`, which is final.

The old server may have Python 3.8, so this module uses nothing newer.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

PREPARING, FOLLOWING, VERIFYING, HOLDING = "preparing", "following", "verifying", "holding"
CLOSING, FENCED, COMMITTED, REOPENING, ABORTED = "closing", "fenced", "committed", "reopening", "aborted"
# The states in which the edge holds requests.
PAUSED_STATES = (HOLDING, CLOSING, FENCED, REOPENING)
# The name of the job that copies the database. The other jobs copy folders.
DATABASE_JOB = "database"
# A verification is cancelled if the operator's command has not asked about it for this long.
VERIFICATION_LEASE_S = 30.0
# How long the edges get to start holding requests. A late edge does no harm: the old site is fenced anyway.
HOLD_WAIT_S = 4.0


@dataclass(frozen=True)
class Record:
    """The state of a live import.

    - ``attempt``: counts the cutovers that were begun.
    - ``jobs``: the copy jobs. Each must vote twice: when it has verified its copy, and when it has the last changes.
    - ``edges``: the edge hosts, which vote once they hold requests. A host that does not vote during the
      verification is removed from this list.
    - ``votes``: the jobs or edges that have finished their work for this state of this attempt.
    - ``deadline_s`` and ``paused_at_s``: times on the old server's monotonic clock during the boot ``boot_id``.
    - ``pause_limit_s``: the longest permitted pause, which is the time for which visitors' requests are held.
    - ``pause_s``: the length of the pause that ended with the commit.
    - ``failure``: the reason for cancelling the latest attempt.
    """

    state: str = PREPARING
    attempt: int = 0
    jobs: tuple[str, ...] = ()
    edges: tuple[str, ...] = ()
    votes: tuple[str, ...] = ()
    boot_id: str = ""
    deadline_s: float = 0.0
    paused_at_s: float = 0.0
    pause_limit_s: float = 0.0
    pause_s: float = 0.0
    failure: str = ""
    is_aborting: bool = False

    @property
    def missing_jobs(self) -> tuple[str, ...]:
        """The jobs that have not voted in this state."""
        return tuple(job for job in self.jobs if job not in self.votes)

    def enter(self, state: str) -> Record:
        """Return the record in another state, without votes."""
        return replace(self, state=state, votes=())


def begin_attempt(
    record: Record, jobs: tuple[str, ...], edges: tuple[str, ...], pause_limit_s: float, boot_id: str, now_s: float
) -> Record:
    """Begin a cutover, unless one is running or the import has ended."""
    if record.state != FOLLOWING or record.is_aborting:
        return record
    deadline_s = now_s + VERIFICATION_LEASE_S
    return Record(
        VERIFYING,
        record.attempt + 1,
        jobs,
        edges,
        boot_id=boot_id,
        deadline_s=deadline_s,
        pause_limit_s=pause_limit_s,
    )


def proceed(record: Record, may_pause: bool, now_s: float) -> Record:
    """Begin the pause if ``may_pause`` is set and all jobs have verified their copies; otherwise extend the deadline.

    Only the operator's command calls this function, so that no pause begins long after that command was interrupted.
    """
    if record.state != VERIFYING or record.failure or record.is_aborting:
        return record
    if record.missing_jobs or not may_pause:
        return replace(record, deadline_s=now_s + VERIFICATION_LEASE_S)
    edges = tuple(edge for edge in record.edges if edge in record.votes)
    return replace(record.enter(HOLDING), edges=edges, paused_at_s=now_s, deadline_s=now_s + record.pause_limit_s)


def vote(record: Record, voter: str, attempt: int, state: str, failure: str = "") -> Record:
    """Count a vote, or a veto with the reason ``failure``. A vote for another attempt or state is ignored."""
    if (attempt, state) != (record.attempt, record.state) or state not in (VERIFYING, HOLDING, CLOSING, FENCED):
        return record
    if failure:
        return replace(record, failure=record.failure or f"{voter}: {failure}")
    return replace(record, votes=tuple(sorted({*record.votes, voter})))


def request_abort(record: Record) -> Record:
    """Mark the import as aborting, so that it can no longer commit. A committed import stays unchanged."""
    return record if record.state == COMMITTED else replace(record, is_aborting=True)


def advance(record: Record, boot_id: str, now_s: float) -> Record:
    """Return the record in its next state if the votes, a failure or the time call for one; otherwise unchanged.

    The caller itself moves on from `CLOSING` and `REOPENING`, once it has closed or reopened the old site.
    """
    if record.state in (PREPARING, FOLLOWING):
        return record.enter(ABORTED) if record.is_aborting else record
    if record.state in (COMMITTED, REOPENING, ABORTED):
        return record
    failure = _find_failure(record, boot_id, now_s)
    if failure:
        next_state = REOPENING if record.state in (CLOSING, FENCED) else FOLLOWING
        return replace(record.enter(next_state), failure=failure)
    have_all_edges_voted = set(record.edges) <= set(record.votes)
    if record.state == HOLDING and (have_all_edges_voted or now_s > record.paused_at_s + HOLD_WAIT_S):
        return record.enter(CLOSING)
    if record.state == FENCED and not record.missing_jobs:
        return replace(record.enter(COMMITTED), pause_s=now_s - record.paused_at_s)
    return record


def _find_failure(record: Record, boot_id: str, now_s: float) -> str:
    if record.failure or record.is_aborting:
        return record.failure or "the import was aborted"
    if boot_id != record.boot_id:
        return "the old server was restarted"
    if now_s <= record.deadline_s:
        return ""
    if record.state == VERIFYING:
        return "the command was interrupted"
    awaited = ", ".join(record.missing_jobs) if record.state == FENCED else "the old site to close"
    return f"the deadline of {record.pause_limit_s:g} s passed while waiting for {awaited or 'the commit'}"
