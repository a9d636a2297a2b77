"""A planned change of leader, run on the leader's host: postgres-tool switchover FACTS [CANDIDATE]"""

import select
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from holdfast.host import commands
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import holds_within, wait_until

from .facts import Facts, read_facts
from .patroni_api import LOOP_RUN_S, WAKE_UP, Api, Json, explained, is_corrupt, leader_of, members
from .postmaster import PID_LINE, PORT_LINE, is_stopping, pid_file_number, pidfd
from .sessions import member_sql

SYNCHRONOUS = ("sync_standby", "quorum_standby")
# A leader stops only when every streaming replica has all its WAL, so one that lags more would lengthen the pause.
MAX_LAG_BYTES = 16 * 2**20
# As Patroni's primary_stop_timeout: a fast stop that hangs becomes an immediate one. Acknowledged commits are on a
# replica.
FAST_STOP_TIMEOUT_S, IMMEDIATE_STOP_TIMEOUT_S = 10.0, 5.0
REAP_TIMEOUT_S = 0.5
# Twice, as the first may be long. What is written out now need not be written while clients wait.
CHECKPOINT = "SET statement_timeout = '30s'; CHECKPOINT; CHECKPOINT;"
SQL_TIMEOUT_S = 75.0
# A replica that lacks the last WAL record does not run against one that has it. So only the candidate gets it.
OTHER_SENDERS = "SELECT pid FROM pg_stat_replication WHERE application_name <> :'candidate';"
# A server that stops archives its last segment first, and clients would wait for that.
ARCHIVER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver';"
# For a segment that is being archived already. Clients are still served meanwhile.
ARCHIVER_TIMEOUT_S = 5.0
# Three refused connections in a row tell a router that the server is gone. The kernel lifts the rule if we cannot.
SHUT = """
add table inet holdfast_handover
delete table inet holdfast_handover
add table inet holdfast_handover
add set inet holdfast_handover shut { type inet_service; flags timeout; }
add element inet holdfast_handover shut { %d timeout %ds }
add chain inet holdfast_handover input { type filter hook input priority -10; }
add rule inet holdfast_handover input tcp flags & (syn | ack) == syn tcp dport @shut reject with tcp reset
"""
OPEN = "delete table inet holdfast_handover"


def switchover(facts: Facts, api: Api, candidate: str | None = None) -> None:
    """Make another member the leader, the candidate if there is one. Raises Failed and errors of urllib."""
    own = api.ask("/patroni")["patroni"]["name"]
    leader = leader_of(api.ask("/cluster")["members"])
    if leader != own or leader == candidate:
        print(f"{leader} leads already")
        return
    sql(facts, CHECKPOINT)
    stop_archiver(facts)
    why = why_not_elect(api.ask("/cluster"), api.ask("/config"), own, candidate)
    if why:
        print(f"using Patroni's own, slower switchover: {why}")
        wanted = {"leader": own, "candidate": candidate or best_candidate(api, own)}
        print(api.ask("/switchover", "POST", wanted, timeout=60))
    else:
        leave_to_election(facts, api, candidate)
    wait_until("this member to follow a new leader", lambda: has_moved(api, own), 60)
    leader = leader_of(api.ask("/cluster")["members"])
    if candidate not in (None, leader):
        sys.exit(f"{leader} was elected, not {candidate}; the cluster is healthy")


def sql(facts: Facts, text: str, **values: str) -> str:
    """Return what statements print. An error is printed and only lengthens the pause. Raises TimedOut."""
    try:
        return member_sql(facts, text, SQL_TIMEOUT_S, **values)
    except TimedOut:
        raise
    except Failed as error:
        print(error)
        return ""


def stop_archiver(facts: Facts) -> None:
    """Stop archiving here. The next leader has the same WAL, and archives the rest.

    The archiver finishes its current segment. Should the server not stop after all, it starts another archiver within
    a minute.
    """
    for pid in map(int, sql(facts, ARCHIVER).split()):
        with suppress(FileNotFoundError, ProcessLookupError):
            signal.pidfd_send_signal(pidfd(pid, Path(facts.data)), signal.SIGTERM)
            holds_within(partial(is_childless, pid), ARCHIVER_TIMEOUT_S, 0.01)


def is_childless(pid: int) -> bool:
    """Tell whether all that a process has started has ended. Raises FileNotFoundError if it is gone itself."""
    return not Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()


def why_not_elect(cluster: Json, config: Json, own: str, candidate: str | None = None) -> str:
    """Return why a stopped leader's replicas may not elect the next one; "" when they may, within a second.

    Patroni's own switchover appoints a candidate: it holds the stopped leader for 1 s, and keeps the replicas that
    are not the candidate, whose acknowledgement commits wait for, from following the new leader for another 2 s. An
    election after a clean stop has no such waits. Every replica that streams has everything then.
    """
    others = [each for each in cluster["members"] if each["name"] != own]
    streaming = [each for each in others if each["state"] == "streaming"]
    voters = [each for each in others if each["role"] in SYNCHRONOUS] if config.get("synchronous_mode") else streaming
    if cluster.get("pause"):
        return "failover is paused"
    if config.get("primary_start_timeout") != 0:
        return "a leader that stopped would be started again"
    if not voters or any(each not in streaming for each in voters):
        return "not all replicas that may vote are streaming"
    if any(not isinstance(each.get("lag"), int) or each["lag"] > MAX_LAG_BYTES for each in streaming):
        return "a replica is far behind"
    if candidate and candidate not in [each["name"] for each in voters]:
        return f"{candidate} has no vote"
    return ""


def leave_to_election(facts: Facts, api: Api, candidate: str | None = None) -> None:
    """Stop the leader cleanly; Patroni finds it gone and releases the key at once (primary_start_timeout 0)."""
    # Patroni's loop would retry for seconds if it ran during the stop. So run it now, and stop right after.
    api.ask("/config", "PATCH", WAKE_UP)
    time.sleep(LOOP_RUN_S)
    others = [int(pid) for pid in sql(facts, OTHER_SENDERS, candidate=candidate).split()] if candidate else []
    print(f"stopped in {1000 * stop(Path(facts.data), others):.0f} ms")
    api.ask("/config", "PATCH", WAKE_UP)


def stop(data: Path, senders: Sequence[int] = ()) -> float:
    """Stop PostgreSQL, and these WAL senders first; return the seconds that it took. Raises Failed."""
    begun = time.monotonic()
    # If it has died by itself meanwhile, the election is the same.
    with suppress(FileNotFoundError, ProcessLookupError):
        pid = pid_file_number(data, PID_LINE)
        postmaster = pidfd(pid, data)
        with refusing_connections(pid_file_number(data, PORT_LINE)):
            for how, timeout_s in ((signal.SIGINT, FAST_STOP_TIMEOUT_S), (signal.SIGQUIT, IMMEDIATE_STOP_TIMEOUT_S)):
                signal.pidfd_send_signal(postmaster, how)
                end_senders(data, senders)
                if select.select([postmaster], [], [], timeout_s)[0]:
                    break
            else:
                raise TimedOut("PostgreSQL does not stop")
            # Until systemd has reaped the process, Patroni takes it for a running one, and waits.
            holds_within(lambda: not Path(f"/proc/{pid}").exists(), REAP_TIMEOUT_S, 0.005)
    return time.monotonic() - begun


@contextmanager
def refusing_connections(port: int) -> Iterator[None]:
    """Refuse new connections meanwhile. Each would cost a TLS handshake and a process, only to be turned away."""
    rules(SHUT % (port, FAST_STOP_TIMEOUT_S + IMMEDIATE_STOP_TIMEOUT_S))
    try:
        yield
    finally:
        rules(OPEN)


def rules(text: str) -> None:
    """Change packet rules. An error is printed and only lengthens the pause."""
    if not (done := commands.run(("nft", "-f", "-"), 5, feed=text)).ok:
        print(done.failure)


def end_senders(data: Path, senders: Sequence[int]) -> None:
    """End WAL senders, once the postmaster accepts no new connections: replicas reconnect at once."""
    holds_within(lambda: not senders or is_stopping(data), FAST_STOP_TIMEOUT_S, 0.002)
    for pid in senders:
        with suppress(FileNotFoundError, ProcessLookupError):
            signal.pidfd_send_signal(pidfd(pid, data), signal.SIGTERM)


def best_candidate(api: Api, own: str) -> str:
    """Return the streaming replica with the least lag; synchronous ones first, as Patroni takes no other.

    Raises Failed if none streams.
    """
    fit = [each for each in api.ask("/cluster")["members"] if each["name"] != own and each["state"] == "streaming"]
    if not fit:
        raise Failed("no replica is streaming: nobody can take over")
    sound = [member for member in fit if not is_corrupt(member)]
    return str(
        min(sound or fit, key=lambda each: (each["role"] == "replica", each.get("lag", 0), each["name"]))["name"]
    )


def has_moved(api: Api, own: str) -> bool:
    """Tell whether another member leads, and this one follows it."""
    found = {each["name"]: each for each in members(api)}
    return leader_of(found.values()) not in (None, own) and found.get(own, {}).get("state") == "streaming"


def main(path: str, *candidate: str) -> None:
    """Switch over from the member that the facts describe."""
    facts = read_facts(path)
    switchover(facts, Api(facts.url, facts.tls), *candidate)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (OSError, ValueError, KeyError, Failed) as error:
        sys.exit(explained(error))
