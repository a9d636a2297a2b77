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
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import holds_within, wait_until

from .facts import MemberFacts, read_facts
from .patroni_api import (
    LOOP_RUN_S,
    WAKE_UP,
    Json,
    PatroniApi,
    describe_error,
    find_leader_name,
    is_corrupt,
    list_members,
)
from .pausing import TRANSACTION_WAIT_S, poolers_paused, wait_for_long_transactions
from .postmaster import PID_LINE, PORT_LINE, is_stopping, list_children, open_pidfd, read_pid_file_number, send_signal
from .sessions import member_sql

SYNCHRONOUS_ROLES = ("sync_standby", "quorum_standby")
# A leader finishes stopping only when every streaming replica has all its WAL, so a replica with more lag than this
# would lengthen the interruption of writes.
MAX_LAG_BYTES = 16 * 2**20
# A fast stop that hangs becomes an immediate stop, as with Patroni's primary_stop_timeout. That is safe, because
# every acknowledged commit is on a replica.
FAST_STOP_TIMEOUT_S, IMMEDIATE_STOP_TIMEOUT_S = 10.0, 5.0
# How long to wait for systemd to reap the postmaster after it has exited.
REAP_TIMEOUT_S = 0.5
# A checkpoint before the stop leaves fewer pages to flush while clients wait. The first checkpoint may take a long
# time, so a second one flushes the pages that have changed meanwhile.
CHECKPOINTS_SQL = "SET statement_timeout = '30s'; CHECKPOINT; CHECKPOINT;"
SQL_TIMEOUT_S = 75.0
# The WAL senders of all replicas but the candidate. They are ended early, so that only the candidate receives the
# last WAL record, and therefore wins the election.
OTHER_SENDERS_SQL = "SELECT pid FROM pg_stat_replication WHERE application_name <> :'candidate';"
# Finds the archiver, which is ended before the stop. Otherwise the stopping server would wait for the archiver to
# store the last segment, and clients would have to wait that much longer.
ARCHIVER_SQL = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver';"
# How long to wait for a segment that is already being archived. Clients are still served meanwhile.
ARCHIVER_TIMEOUT_S = 5.0
# These nftables rules refuse new connections while the leader stops. After three refusals, the applications' HAProxy
# marks the server as down. The rules expire by themselves, even if this program dies. The first three lines create an
# empty table, whether or not the table exists already.
REJECT_RULES = """
add table inet holdfast_handover
delete table inet holdfast_handover
add table inet holdfast_handover
add set inet holdfast_handover shut { type inet_service; flags timeout; }
add element inet holdfast_handover shut { %d timeout %ds }
add chain inet holdfast_handover input { type filter hook input priority -10; }
add rule inet holdfast_handover input tcp flags & (syn | ack) == syn tcp dport @shut reject with tcp reset
"""
REMOVE_RULES = "delete table inet holdfast_handover"


def switchover(facts: MemberFacts, api: PatroniApi, candidate: str | None = None) -> None:
    """Make another member the leader: ``candidate``, if given. Raises HostError and urllib's errors."""
    own_name = api.request("/patroni")["patroni"]["name"]
    leader = find_leader_name(api.request("/cluster")["members"])
    if leader != own_name or leader == candidate:
        print(f"{leader} leads already")
        return
    remaining_s = wait_for_long_transactions(facts, TRANSACTION_WAIT_S)
    try_sql(facts, CHECKPOINTS_SQL)
    stop_archiver(facts)
    with poolers_paused(facts, remaining_s):
        reason = find_election_obstacle(api.request("/cluster"), api.request("/config"), own_name, candidate)
        if reason:
            print(f"using Patroni's own, slower switchover: {reason}")
            request = {"leader": own_name, "candidate": candidate or choose_candidate(api, own_name)}
            print(api.request("/switchover", "POST", request, timeout=60))
        else:
            stop_for_election(facts, api, candidate)
    wait_until("this member to follow a new leader", lambda: follows_new_leader(api, own_name), 60)
    leader = find_leader_name(api.request("/cluster")["members"])
    if candidate not in (None, leader):
        sys.exit(f"{leader} was elected, not {candidate}; the cluster is healthy")


def try_sql(facts: MemberFacts, text: str, **values: str) -> str:
    """Run statements and return the output; "" if they fail. Raises TimedOutError.

    Other errors are only printed, because they merely lengthen the interruption of writes.
    """
    try:
        return member_sql(facts, text, SQL_TIMEOUT_S, **values)
    except TimedOutError:
        raise
    except HostError as error:
        print(error)
        return ""


def stop_archiver(facts: MemberFacts) -> None:
    """Stop archiving here. The next leader has the same WAL, and archives the rest.

    The archiver finishes its current segment. If the server keeps running after all, it starts another archiver
    within a minute.
    """
    for pid in map(int, try_sql(facts, ARCHIVER_SQL).split()):
        with suppress(FileNotFoundError, ProcessLookupError):
            send_signal(pid, Path(facts.data), signal.SIGTERM)
            holds_within(partial(is_childless, pid), ARCHIVER_TIMEOUT_S, 0.01)


def is_childless(pid: int) -> bool:
    """Return whether all children of a process have exited. Raises FileNotFoundError if the process is gone."""
    return not list_children(pid)


def find_election_obstacle(cluster: Json, config: Json, own_name: str, candidate: str | None = None) -> str:
    """Return why the replicas could not elect a successor within a second of the leader's stop; "" if they can.

    An election after a clean stop is faster than Patroni's own switchover, which has two delays. Patroni waits 1 s
    after stopping the leader. It then keeps the other replicas from following the new leader for 2 s, during which
    commits wait. The election is just as safe, because a clean stop sends all WAL to every streaming replica.
    """
    replicas = [member for member in cluster["members"] if member["name"] != own_name]
    streaming_replicas = [member for member in replicas if member["state"] == "streaming"]
    synchronous_replicas = [member for member in replicas if member["role"] in SYNCHRONOUS_ROLES]
    voters = synchronous_replicas if config.get("synchronous_mode") else streaming_replicas
    if cluster.get("pause"):
        return "failover is paused"
    if config.get("primary_start_timeout") != 0:
        return "primary_start_timeout is not 0, so a leader that stopped would be started again"
    if not voters or any(member not in streaming_replicas for member in voters):
        return "not all replicas that could be elected are streaming"
    if any(not isinstance(member.get("lag"), int) or member["lag"] > MAX_LAG_BYTES for member in streaming_replicas):
        return "a replica is far behind"
    if candidate and candidate not in [member["name"] for member in voters]:
        return f"{candidate} is not eligible for election"
    return ""


def stop_for_election(facts: MemberFacts, api: PatroniApi, candidate: str | None = None) -> None:
    """Stop the leader cleanly, so that the replicas elect a successor.

    Patroni finds the server gone and releases the leader key at once, because primary_start_timeout is 0.
    """
    # If Patroni's main loop ran during the stop, it would spend seconds retrying its queries. Make it run now, so
    # that it sleeps during the stop.
    api.request("/config", "PATCH", WAKE_UP)
    time.sleep(LOOP_RUN_S)
    sender_pids = try_sql(facts, OTHER_SENDERS_SQL, candidate=candidate).split() if candidate else []
    duration_s = stop(Path(facts.data), [int(pid) for pid in sender_pids])
    print(f"stopped in {1000 * duration_s:.0f} ms")
    api.request("/config", "PATCH", WAKE_UP)


def stop(data: Path, sender_pids: Sequence[int] = ()) -> float:
    """Stop PostgreSQL, ending the given WAL senders first; return the duration in seconds. Raises HostError."""
    started_s = time.monotonic()
    # If the server has died meanwhile, the election proceeds the same way.
    with suppress(FileNotFoundError, ProcessLookupError):
        pid = read_pid_file_number(data, PID_LINE)
        pidfd = open_pidfd(pid, data)
        with refusing_connections(read_pid_file_number(data, PORT_LINE)):
            for stop_signal, timeout_s in (
                (signal.SIGINT, FAST_STOP_TIMEOUT_S),
                (signal.SIGQUIT, IMMEDIATE_STOP_TIMEOUT_S),
            ):
                signal.pidfd_send_signal(pidfd, stop_signal)
                end_senders(data, sender_pids)
                if select.select([pidfd], [], [], timeout_s)[0]:
                    break
            else:
                raise TimedOutError("PostgreSQL does not stop")
            # Until systemd has reaped the process, Patroni treats it as running, and waits.
            holds_within(lambda: not Path(f"/proc/{pid}").exists(), REAP_TIMEOUT_S, 0.005)
    return time.monotonic() - started_s


@contextmanager
def refusing_connections(port: int) -> Iterator[None]:
    """Refuse new connections during the block: each would cost a TLS handshake and a process, only to fail."""
    apply_nft_rules(REJECT_RULES % (port, FAST_STOP_TIMEOUT_S + IMMEDIATE_STOP_TIMEOUT_S))
    try:
        yield
    finally:
        apply_nft_rules(REMOVE_RULES)


def apply_nft_rules(text: str) -> None:
    """Apply nftables rules. An error is only printed, because it merely lengthens the interruption of writes."""
    if not (result := commands.run(("nft", "-f", "-"), 5, stdin_data=text)).ok:
        print(result.failure)


def end_senders(data: Path, sender_pids: Sequence[int]) -> None:
    """End WAL senders, but only once the postmaster refuses new connections, so that replicas cannot reconnect."""
    holds_within(lambda: not sender_pids or is_stopping(data), FAST_STOP_TIMEOUT_S, 0.002)
    for pid in sender_pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            send_signal(pid, data, signal.SIGTERM)


def choose_candidate(api: PatroniApi, own_name: str) -> str:
    """Return the streaming replica with the least lag. Raises HostError if no replica streams.

    Synchronous replicas are preferred, because in synchronous mode Patroni accepts no other candidate.
    """
    members = api.request("/cluster")["members"]
    replicas = [member for member in members if member["name"] != own_name and member["state"] == "streaming"]
    if not replicas:
        raise HostError("no replica is streaming: nobody can take over")
    intact_replicas = [member for member in replicas if not is_corrupt(member)]

    def rank(member: Json) -> tuple[bool, float, str]:
        # The role "replica" means an asynchronous replica. Those sort last, and so does the lag "unknown".
        lag = member.get("lag", 0)
        return member["role"] == "replica", lag if isinstance(lag, int) else float("inf"), member["name"]

    return str(min(intact_replicas or replicas, key=rank)["name"])


def follows_new_leader(api: PatroniApi, own_name: str) -> bool:
    """Return whether another member leads, and this one streams."""
    members_by_name = {member["name"]: member for member in list_members(api)}
    has_new_leader = find_leader_name(members_by_name.values()) not in (None, own_name)
    return has_new_leader and members_by_name.get(own_name, {}).get("state") == "streaming"


def main(facts_path: str, *candidate: str) -> None:
    """Switch over from this member, whose settings are in the file ``facts_path``."""
    facts = read_facts(facts_path)
    switchover(facts, PatroniApi(facts.url, facts.tls), *candidate)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (OSError, ValueError, KeyError, HostError) as error:
        sys.exit(describe_error(error))
