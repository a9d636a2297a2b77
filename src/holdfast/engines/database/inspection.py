"""Find the causes of slow or failing requests in a database of any engine, for `holdfast diagnose`.

Each engine has an SQL script that prints one JSON array ``[KIND, {FIELDS}]`` per line. If one of its statements
fails, only that statement's lines are missing. These are the kinds, with their fields:

- ``server``: the ``connections`` that applications may open, and ``temp_bytes``, the limit for temporary files.
- ``quota``: a ``user`` and the ``connections`` that this user may open.
- ``setting``: a ``name`` that was set at run time, its ``value`` (null if it may be secret), and its ``scope``.
  If the setting blocks the writes of applications, ``reset`` is the statement that undoes it; otherwise it is null.
- ``sample``: counters of errors, by name. This line begins a snapshot of the server's activity, which consists of
  the ``session`` and ``wait`` lines after it.
- ``session``: see `Session`.
- ``wait``: the ids of a ``waiter``, and of the ``holder`` of the lock that it waits for.
- ``backlog``: the ``transactions`` that this member has yet to apply, while it makes the others pause their writes.
- ``key``: the ``name`` of an auto-increment column, the used ``share`` of its range, and the ids ``left``.
"""

import json
import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.activity import redact_statement
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Stage, Strength, Suspect
from holdfast.core.contract.probes import Answer, Call

SCRIPT_TIMEOUT_S = 6.0
# Short lock waits are normal. A transaction that others wait for is a suspect once it is this old.
BLOCKER_AGE_S = 5.0
# A pile-up is reported if a few sessions run the same slow statement, or if many sessions run the same statement.
SLOW_STATEMENT_S, FEW_SESSIONS, MANY_SESSIONS = 2.0, 3, 12
NOTABLE_STATEMENT_S, LONG_TRANSACTION_S = 0.3, 60.0
LARGE_TEMP_BYTES = 100 * 2**20
_NO_CONNECTION_LEFT = re.compile(r"too many (clients|connections)", re.IGNORECASE)
_TABLE_NAME = re.compile(r"\b(?:FROM|JOIN)\s+([\w.\"`]+)(?![\w.(\"`])", re.IGNORECASE)
Rows = Mapping[str, list[Any]]


def make_inspection(argv: Sequence[str], script: str, read: Call, limit_s: float = SCRIPT_TIMEOUT_S) -> Inspection:
    """Return the inspection that feeds ``script`` to the client ``argv``."""
    # timeout(1) keeps the partial output, which is still useful if an overloaded server cannot finish in time.
    limited_argv = ("timeout", "--foreground", "--preserve-status", str(limit_s), *argv)
    collector = Call("holdfast.host.collectors:run_command", {"argv": limited_argv, "stdin_data": script})
    return Inspection(Stage.DATABASE, collector, read, timeout_s=limit_s + 2)


@dataclass(frozen=True, slots=True)
class Session:
    """A session at one moment.

    - ``client``: its address; "" for a local session, and None for a process of the server itself.
    - ``statement``: the running statement with its values; for an idle session, its last statement if known.
    - ``state_s``: for how long it has been running that statement, or has been idle.
    - ``wait``: the engine's name for what it waits for.
    - ``end``: the statements that terminate the session.
    """

    id: int
    user: str
    client: str | None
    is_active: bool
    statement: str
    state_s: float
    transaction_s: float | None
    wait: str
    temp_bytes: int
    end: Sequence[str] = field(compare=False)

    @property
    def age_s(self) -> float:
        """The age of its transaction, or else that of its state."""
        return max(self.transaction_s or 0.0, self.state_s)


@dataclass(slots=True)
class _Sample:
    counters: Mapping[str, int]
    sessions: dict[int, Session] = field(default_factory=dict)
    holders_by_waiter: defaultdict[int, set[int]] = field(default_factory=lambda: defaultdict(set))

    @property
    def active(self) -> list[Session]:
        return [session for session in self.sessions.values() if session.is_active and session.client is not None]

    def find_blockers(self) -> dict[Session, list[Session]]:
        """Return each session at the head of a lock queue, with the sessions that wait for it, even indirectly."""
        waiters_by_holder = group_by_key(
            (holder, waiter) for waiter, holders in self.holders_by_waiter.items() for holder in holders
        )
        blockers = {}
        unblocked_holders = waiters_by_holder.keys() - self.holders_by_waiter.keys()
        for head in unblocked_holders & self.sessions.keys():
            waiters, newly_found = set[int](), {head}
            while newly_found:
                next_level = {waiter for holder in newly_found for waiter in waiters_by_holder.get(holder, ())}
                newly_found = next_level - waiters
                waiters |= newly_found
            if sessions := [self.sessions[waiter] for waiter in sorted(waiters & self.sessions.keys())]:
                blockers[self.sessions[head]] = sessions
        return blockers


@dataclass(frozen=True, slots=True)
class DatabaseInspector:
    """Interprets the output of the script on one database server.

    - ``engine``: the engine's name for display.
    - ``host_names``: the names of the cluster's hosts, by address.
    - ``client_argv``: the command that runs a statement as root on ``host``. Its last option takes the statement.
    - ``literal``: matches the literal values in a statement, which `redact_statement` hides.
    - ``describe_wait``: translates `Session.wait` into plain words.
    - ``replication_wait``: the result of ``describe_wait`` for a session that waits for replication.
    - ``named_lock_wait``: the `Session.wait` of a session that waits for an advisory (application-defined) lock.
    """

    engine: str
    host: str
    host_names: Mapping[str, str]
    client_argv: tuple[str, ...]
    literal: re.Pattern[str]
    describe_wait: Callable[[str], str]
    replication_wait: str
    named_lock_wait: str

    def read(self, answer: Answer) -> Observation:
        """Interpret the client's output. Raises ValueError if it has no sample."""
        rows, samples = _parse_rows(answer["stdout"])
        errors = re.findall(r"(?im)^.*\berror\b.*", answer["stderr"])
        if not samples and _NO_CONNECTION_LEFT.search(answer["stderr"]):
            summary = f"{self._server} has no connections left, not even for administrators"
            command = f"holdfast host exec {self.host} -- ss --tcp --unix --processes"
            return Observation(suspects=(Suspect(Strength.DECISIVE, summary, next_command=command),))
        if not samples or not rows["server"]:
            raise ValueError(errors[0] if errors else "the server does not answer")
        # Examine the busiest sample. If several are equally busy, take the latest.
        sample = max(reversed(samples), key=lambda candidate: len(candidate.active))
        server, blockers = rows["server"][0], sample.find_blockers()
        clients = [session for session in sample.sessions.values() if session.client is not None]
        blocking = list(self._find_blocking(blockers))
        # Sessions that wait for a reported blocker are slow only because of it, so they are not reported themselves.
        victims = {waiter for head, queue in blockers.items() if head.age_s >= BLOCKER_AGE_S for waiter in queue}
        running = [session for session in sample.active if session not in victims]
        suspects = (
            *blocking,
            *self._find_exhausted_keys(rows),
            *self._find_exhausted_connections(clients, server["connections"], rows),
            *self._find_replication_waits(running, rows),
            *self._find_temporary_files(running, server["temp_bytes"]),
            *self._find_slow_statements(running),
            *self._find_settings(rows),
            *self._find_errors(samples[0].counters, samples[-1].counters),
            *(() if blocking else self._find_open_transactions(clients)),
        )
        figures = self._list_figures(clients, sample.active, server["connections"])
        if errors or answer["exit_code"]:
            figures = (*figures[:2], "inspected only in part")
        return Observation(figures, suspects)

    @property
    def _server(self) -> str:
        return f"{self.engine} on {self.host}"

    def _command(self, *statements: str) -> str:
        *client, option = self.client_argv
        options = (word for statement in statements for word in (option, statement))
        return f"holdfast host exec {self.host} -- {shlex.join((*client, *options))}"

    def _redact(self, session: Session) -> str:
        return redact_statement(session.statement, self.literal)

    def _origin(self, session: Session) -> str:
        return self.host_names.get(session.client or "", session.client) or self.host

    def _suspect(self, strength: Strength, session: Session, activity: str, *evidence: str) -> Suspect:
        """Return a suspect that names a session. ``activity`` continues the sentence."""
        name = f"session {session.id}" if session.id else "a prepared transaction"
        statement = f"its {'' if session.is_active else 'last '}statement: {self._redact(session)}"
        origin = f"it is connected from {self._origin(session)}" if session.client else ""
        details = "; ".join(filter(None, (origin, statement if session.statement else "")))
        summary = f"{name} of {session.user} in {self._server} {activity}"
        lines = tuple(filter(None, (details, *evidence)))
        return Suspect(strength, summary, lines, self._command(*session.end), session.age_s)

    def _list_figures(self, clients: list[Session], active: list[Session], max_connections: int) -> tuple[str, ...]:
        if not any(session.client for session in clients):
            return ()
        figures = [f"{len(clients)} of {max_connections} connections", f"{len(active)} running"]
        if active:
            figures.append(f"the longest for {max(session.state_s for session in active):.1f} s")
        return tuple(figures)

    def _find_blocking(self, blockers: Mapping[Session, list[Session]]) -> Iterator[Suspect]:
        for head, waiters in sorted(blockers.items(), key=lambda item: (-len(item[1]), -item[0].age_s)):
            if head.age_s < BLOCKER_AGE_S:
                continue
            state = "busy" if head.is_active else "idle"
            if head.transaction_s is not None:
                state += f" in a transaction that is {head.age_s:.0f} s old"
            else:
                state += f" for {head.age_s:.0f} s"
            longest_waiter = max(waiters, key=lambda waiter: waiter.state_s)
            # An application's standby workers may wait for an advisory lock by design.
            is_by_design = all(waiter.wait == self.named_lock_wait for waiter in waiters)
            is_harmless = len(waiters) < FEW_SESSIONS and (is_by_design or longest_waiter.state_s < 1)
            others = "others" if len(waiters) > 1 else "other"
            yield self._suspect(
                Strength.WEAK if is_harmless else Strength.DECISIVE,
                head,
                f"blocks {len(waiters)} {others}: it is {state}",
                f"waiting for {longest_waiter.state_s:.0f} s ({longest_waiter.wait}): {self._redact(longest_waiter)}",
            )

    def _find_exhausted_keys(self, rows: Rows) -> Iterator[Suspect]:
        for key in rows["key"]:
            if key["left"] <= 0:
                summary = f"the ids of {key['name']} have run out in {self._server}: a row with a new id is refused"
                advice = "change the column and its sequence, if it has one, to bigint"
                yield Suspect(Strength.DECISIVE, summary, next_command=advice)

    def _find_exhausted_connections(self, clients: list[Session], total: int, rows: Rows) -> Iterator[Suspect]:
        by_user = group_by_key((session.user, session) for session in clients)
        pools = [(f" for {row['user']}", by_user.get(row["user"], ()), row["connections"]) for row in rows["quota"]]
        for owner, sessions, limit in (("", clients, total), *pools):
            if len(sessions) >= limit:
                summary = f"{self._server} has no connections left{owner}: {len(sessions)} of {limit} are in use"
                is_mostly_idle = sum(session.is_active for session in sessions) <= len(sessions) / 2
                strength = Strength.DECISIVE if is_mostly_idle else Strength.SATURATED
                yield self._blame_connection_holders(strength, summary, sessions)
                return
        if len(clients) >= total / 4:
            # Each host's proxy allows only a share of the total, so one host may have run out already. The proxy
            # cannot tell who holds those connections, so they are reported here.
            origin, count = Counter(map(self._origin, clients)).most_common(1)[0]
            summary = f"{len(clients)} of the {total} connections of {self._server} are in use, {count} from {origin}"
            yield self._blame_connection_holders(Strength.WEAK, summary, clients)

    def _blame_connection_holders(self, strength: Strength, summary: str, sessions: Sequence[Session]) -> Suspect:
        groups = group_by_key(((session.user, self._origin(session)), session) for session in sessions)
        largest_groups = sorted(groups.items(), key=lambda item: -len(item[1]))[:2]
        evidence = []
        for (user, origin), group in largest_groups:
            idle_count = sum(not session.is_active for session in group)
            evidence.append(f"{user} holds {len(group)} from {origin}, of which {idle_count} are idle")
        host = next((origin for (_, origin), _ in largest_groups if origin in self.host_names.values()), "")
        command = f"holdfast host exec {host} -- ss --tcp --processes" if host else ""
        return Suspect(strength, summary, tuple(evidence), command)

    def _find_replication_waits(self, running: list[Session], rows: Rows) -> Iterator[Suspect]:
        for backlog in rows["backlog"]:
            summary = f"{self._server} has {backlog['transactions']} transactions to apply, and pauses all writes"
            yield Suspect(Strength.SATURATED, summary, next_command="holdfast status")
        waits_s = [
            session.state_s for session in running if self.describe_wait(session.wait) == self.replication_wait
        ]
        # `state_s` measures the whole statement, not just this wait. So one slow session does not prove a problem.
        if len(waits_s) > 1 and max(waits_s) >= SLOW_STATEMENT_S:
            summary = f"{len(waits_s)} sessions in {self._server} wait for {self.replication_wait}"
            yield Suspect(Strength.SATURATED, summary, next_command="holdfast status", age_s=max(waits_s))

    def _find_temporary_files(self, running: list[Session], limit_bytes: int) -> Iterator[Suspect]:
        for session in sorted(running, key=lambda candidate: -candidate.temp_bytes)[:1]:
            is_near_limit = 0 < limit_bytes <= 2 * session.temp_bytes
            if is_near_limit or session.temp_bytes >= LARGE_TEMP_BYTES:
                limit = f" (the limit is {limit_bytes // 2**20} MB)" if limit_bytes > 0 else ""
                activity = f"has written {session.temp_bytes // 2**20} MB of temporary files{limit}"
                yield self._suspect(Strength.SATURATED if is_near_limit else Strength.WEAK, session, activity)

    def _find_slow_statements(self, running: list[Session]) -> Iterator[Suspect]:
        # Local sessions are mostly Holdfast's own, such as backups. They matter only if they block others.
        groups = group_by_key((self._redact(session), session) for session in running if session.client)
        by_total_time = sorted(groups.items(), key=lambda item: -sum(session.state_s for session in item[1]))
        for statement, sessions in by_total_time[:2]:
            slowest = max(sessions, key=lambda session: session.state_s)
            wait, count = Counter(self.describe_wait(session.wait) for session in sessions).most_common(1)[0]
            waiting = (f"{count} of {len(sessions)} waiting for {wait}",) if wait else ()
            if slowest.state_s < NOTABLE_STATEMENT_S:
                continue
            # Truncating a long statement may cut off the table that makes it slow, so its tables are listed too.
            without_values = self.literal.sub(lambda match: match["name"] or "?", slowest.statement)
            tables = dict.fromkeys(_TABLE_NAME.findall(without_values))
            sources = (f"it reads from {', '.join(tables)}",) if tables and statement.endswith("…") else ()
            pile_up_count = FEW_SESSIONS if slowest.state_s >= SLOW_STATEMENT_S else MANY_SESSIONS
            if len(sessions) >= pile_up_count:
                summary = (
                    f"{len(sessions)} sessions of {slowest.user} in {self._server} run the same statement, "
                    f"for up to {slowest.state_s:.1f} s"
                )
                yield Suspect(
                    Strength.SATURATED, summary, (statement, *sources, *waiting), self._command(*slowest.end)
                )
            else:
                activity = f"has been running one statement for {slowest.state_s:.1f} s"
                yield self._suspect(Strength.WEAK, slowest, activity, *sources, *waiting)

    def _find_open_transactions(self, clients: list[Session]) -> Iterator[Suspect]:
        idle = [session for session in clients if not session.is_active and session.transaction_s is not None]
        for session in sorted(idle, key=lambda candidate: -candidate.age_s)[:1]:
            if session.age_s >= LONG_TRANSACTION_S:
                yield self._suspect(
                    Strength.WEAK, session, f"is idle in a transaction that is {session.age_s:.0f} s old"
                )

    def _find_settings(self, rows: Rows) -> Iterator[Suspect]:
        changes = []
        for setting in rows["setting"]:
            value = "" if setting["value"] is None else f" = {setting['value']}"
            change = f"{setting['name']}{value} for {setting['scope']}"
            if setting["reset"]:
                summary = f"{self._server} refuses writes: {change}"
                yield Suspect(Strength.DECISIVE, summary, next_command=self._command(setting["reset"]))
            else:
                changes.append(change)
        if changes:
            summary = f"{self._server} has settings that are not from the cluster file: {changes[0]}"
            evidence = ("; ".join(changes[1:]),) if len(changes) > 1 else ()
            yield Suspect(Strength.WEAK, summary, evidence)

    def _find_errors(self, before: Mapping[str, int], after: Mapping[str, int]) -> Iterator[Suspect]:
        if counts := [f"{name}: {after[name] - count}" for name, count in before.items() if after[name] > count]:
            yield Suspect(
                Strength.WEAK, f"{self._server} counted errors while it was inspected ({', '.join(counts)})"
            )


def _parse_rows(stdout: str) -> tuple[Rows, list[_Sample]]:
    """Parse the script's output into the rows that belong to no sample (grouped by kind) and the samples."""
    rows, samples = defaultdict[str, list[Any]](list), list[_Sample]()
    for line in stdout.split("\n"):
        with suppress(ValueError, IndexError):
            kind, fields = json.loads(line)
            if kind == "sample":
                samples.append(_Sample({name: int(count) for name, count in fields.items()}))
            elif kind == "session":
                samples[-1].sessions[fields["id"]] = Session(**fields)
            elif kind == "wait":
                samples[-1].holders_by_waiter[fields["waiter"]].add(fields["holder"])
            else:
                rows[kind].append(fields)
    return rows, samples
