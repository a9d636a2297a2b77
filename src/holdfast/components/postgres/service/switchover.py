# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Another member leads, this one follows it: postgres-tool switchover FACTS [HOST]"""

import os
import select
import signal
import subprocess
import sys
import time
import urllib.error
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .facts import AS_POSTGRES, Facts, read_facts
from .patroni_api import Api, LateError, leader_of, wait_until

# Of postmaster.pid.
PID_LINE, PORT_LINE = 0, 3
SYNCHRONOUS = ("sync_standby", "quorum_standby")
# A leader stops only when every replica that streams from it has all: one far behind would lengthen the pause.
BEHIND_BYTES = 16 * 2**20
# As Patroni's own primary_stop_timeout: a stop that hangs is cut short. What was acknowledged is on a replica.
STOP_S, CUT_SHORT_S = 10.0, 5.0
# For how long an ended process is waited for that nobody has collected yet.
COLLECTED_S = 0.5
# A woken Patroni has looked around within this time, and does not look again before its loop_wait of 1 s is over.
LOOK_S = 0.25
# Twice, as the first time may be long. What is written out now need not be while everybody waits.
CHECKPOINT = "SET statement_timeout = '30s'; CHECKPOINT; CHECKPOINT;"
# Who has not the last of the log does not stand for election where another has it: so the candidate alone gets it.
OTHERS = "SELECT pid FROM pg_stat_replication WHERE application_name <> :'heir';"
# With an archive of the log a server that stops hands its last segment over first, and everybody waits for that.
ARCHIVER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver';"
# For how long a segment that is on its way already is waited for, while customers are still served.
ON_ITS_WAY_S = 5.0
# Refused at once, three connections in a row tell a router that the server is gone. The kernel lifts it if we cannot.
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
# Any change wakes Patroni; removing what is not there changes nothing.
NOTHING = {"holdfast": None}


def switchover(facts: Facts, api: Api, candidate: str | None = None) -> None:
    """Have another member lead, the candidate if there is one. Raises LateError and errors of urllib."""
    own = api.ask("/patroni")["patroni"]["name"]
    leader = leader_of(api.ask("/cluster")["members"])
    if leader != own or leader == candidate:
        print(f"{leader} leads already")
        return
    sql(facts, CHECKPOINT)
    let_archiver_rest(facts)
    why = why_not_elect(api.ask("/cluster"), api.ask("/config"), own, candidate)
    if why:
        print(f"by appointment, {why}")
        wanted = {"leader": own, "candidate": candidate or best(api, own)}
        print(api.ask("/switchover", "POST", wanted, timeout=60))
    else:
        leave_to_election(facts, api, candidate)
    wait_until("the new leader has a follower here", lambda: has_moved(api, own), 60)
    leader = leader_of(api.ask("/cluster")["members"])
    if candidate not in (None, leader):
        sys.exit(f"{leader} was elected, not {candidate}; it leads well")


def sql(facts: Facts, text: str, **values: str) -> str:
    """Return what statements of the superuser's print. What fails is said, and only makes the pause longer."""
    given = [f"-v{name}={value}" for name, value in values.items()]
    # Not /usr/bin/psql: Debian's wrapper, in Perl, takes ten times as long to start.
    argv = [*AS_POSTGRES, f"{facts.programs}/psql", "-XqAtd", facts.conninfo, *given]
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=75, cwd="/")
    if done.stderr:
        print(done.stderr.strip())
    return done.stdout


def let_archiver_rest(facts: Facts) -> None:
    """Have no more log archived here. The next leader has the same log, and hands over what the archive has not got.

    An archiver that is told to end begins nothing new; should the server not stop, another takes its place within a
    minute.
    """
    for pid in map(int, sql(facts, ARCHIVER).split()):
        try:
            signal.pidfd_send_signal(process(pid, Path(facts.data)), signal.SIGTERM)
            until = time.monotonic() + ON_ITS_WAY_S
            while has_children(pid) and time.monotonic() < until:
                time.sleep(0.01)
        except (FileNotFoundError, ProcessLookupError):
            # It ended by itself.
            continue


def has_children(pid: int) -> bool:
    """Tell whether a process has started others that still run. Raises FileNotFoundError when it is gone."""
    return bool(Path(f"/proc/{pid}/task/{pid}/children").read_text().strip())


def why_not_elect(
    cluster: Mapping[str, Any], config: Mapping[str, Any], own: str, candidate: str | None = None
) -> str:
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
    if any(not isinstance(each.get("lag"), int) or each["lag"] > BEHIND_BYTES for each in streaming):
        return "a replica is far behind"
    if candidate and candidate not in [each["name"] for each in voters]:
        return f"{candidate} has no vote"
    return ""


def leave_to_election(facts: Facts, api: Api, candidate: str | None = None) -> None:
    """Stop the leader cleanly; Patroni finds it gone and releases the key at once (primary_start_timeout 0)."""
    # A look into the middle of the stop would be repeated for seconds. So let it look now, and stop right after.
    api.ask("/config", "PATCH", NOTHING)
    time.sleep(LOOK_S)
    others = [int(pid) for pid in sql(facts, OTHERS, heir=candidate).split()] if candidate else []
    print(f"stopped in {1000 * stop(Path(facts.data), others):.0f} ms")
    api.ask("/config", "PATCH", NOTHING)


def stop(data: Path, others: Sequence[int] = ()) -> float:
    """Stop PostgreSQL, fast, after hanging up on other replicas; return the seconds it took.

    It is gone then, or this program ends.
    """
    begun = time.monotonic()
    try:
        pid = noted(data, PID_LINE)
        postmaster = process(pid, data)
        with shut(noted(data, PORT_LINE)):
            for signal_, limit_s in ((signal.SIGINT, STOP_S), (signal.SIGQUIT, CUT_SHORT_S)):
                signal.pidfd_send_signal(postmaster, signal_)
                hang_up(data, others)
                if select.select([postmaster], [], [], limit_s)[0]:
                    until_collected(pid)
                    return time.monotonic() - begun
    except (FileNotFoundError, ProcessLookupError):
        # It died by itself meanwhile. The election is the same.
        return time.monotonic() - begun
    sys.exit("PostgreSQL does not stop")


def until_collected(pid: int) -> None:
    """Wait until systemd has collected the process: until then Patroni takes it for a running one, and waits."""
    until = time.monotonic() + COLLECTED_S
    while Path(f"/proc/{pid}").exists() and time.monotonic() < until:
        time.sleep(0.005)


@contextmanager
def shut(port: int) -> Iterator[None]:
    """Refuse new connections meanwhile. Each would be encrypted and given a process, only to be told to go away."""
    rules(SHUT % (port, STOP_S + CUT_SHORT_S))
    try:
        yield
    finally:
        rules(OPEN)


def rules(text: str) -> None:
    """Change packet rules. What fails is said, and only makes the pause longer."""
    try:
        subprocess.run(["nft", "-f", "-"], input=text, stderr=subprocess.PIPE, text=True, timeout=5, check=True)
    except (OSError, subprocess.SubprocessError) as error:
        print(f"{error}: {(getattr(error, 'stderr', '') or '').strip()}")


def hang_up(data: Path, senders: Sequence[int]) -> None:
    """End processes that send the log, once the postmaster takes no new connections: replicas call again at once."""
    until = time.monotonic() + STOP_S
    while senders and not is_stopping(data) and time.monotonic() < until:
        time.sleep(0.002)
    for pid in senders:
        try:
            signal.pidfd_send_signal(process(pid, data), signal.SIGTERM)
        except (FileNotFoundError, ProcessLookupError):
            # It ended by itself.
            continue


def is_stopping(data: Path) -> bool:
    """Tell whether the postmaster has noted that it stops, which it does before it looks at any connection again."""
    try:
        return "stopping" in [line.strip() for line in (data / "postmaster.pid").read_text().splitlines()]
    except FileNotFoundError:
        return True


def noted(data: Path, line: int) -> int:
    """Return a number that the postmaster noted about itself. Raises FileNotFoundError when there is none."""
    return int((data / "postmaster.pid").read_text().splitlines()[line])


def process(pid: int, data: Path) -> int:
    """Return a descriptor of a process of the database.

    Raises FileNotFoundError or ProcessLookupError when there is none.
    """
    found = os.pidfd_open(pid)
    # The number may be older than a boot, and another's by now; what the descriptor stands for cannot change.
    if not Path(f"/proc/{pid}/cwd").samefile(data):
        sys.exit(f"process {pid} is none of the database in {data}")
    return found


def best(api: Api, own: str) -> str:
    """Return the streaming replica with the least lag; synchronous ones first, as only they may be appointed."""
    fit = [each for each in api.ask("/cluster")["members"] if each["name"] != own and each["state"] == "streaming"]
    if not fit:
        sys.exit("no replica is streaming: nobody can take over")
    ranked = sorted(fit, key=lambda each: (each["role"] == "replica", each.get("lag", 0), each["name"]))
    return str(ranked[0]["name"])


def has_moved(api: Api, own: str) -> bool:
    """Tell whether another member leads, and this one follows it."""
    members = {each["name"]: each for each in api.try_to_ask("/cluster").get("members", [])}
    leader = leader_of(members.values())
    return leader not in (None, own) and members.get(own, {}).get("state") == "streaming"


def main(path: str, *candidate: str) -> None:
    """Do it for the member that a file tells of."""
    facts = read_facts(path)
    switchover(facts, Api(facts.url, facts.tls), *candidate)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except urllib.error.HTTPError as error:
        sys.exit(f"{error.url}: {error.code} {error.read().decode(errors='replace').strip()}")
    except (OSError, ValueError, KeyError, LateError) as error:
        sys.exit(f"{type(error).__name__}: {error}")
