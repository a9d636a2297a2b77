"""Choose a quiet moment to stop the leader, and make the poolers of applications hold their queries meanwhile.

`PoolerPauseTerms` in `core/contract/kinds.py` describes the conversation with a pooler.
"""

import ssl
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from holdfast.host import peers
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .facts import MemberFacts
from .sessions import member_sql

# How long a planned stop waits for long transactions. It then ends them.
TRANSACTION_WAIT_S = 20.0
# A pause cannot wait for a transaction that is this old already. Backups, which run as the superuser, do not count.
LONG_TRANSACTIONS_SQL = """SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'
    AND usename <> 'postgres' AND xact_start < clock_timestamp() - interval '0.5 s';"""
SQL_TIMEOUT_S, POLL_S = 5.0, 0.2
# Connecting starts a program on the pooler's host, which may be busy. No query waits meanwhile.
CONNECT_TIMEOUT_S, ANSWER_TIMEOUT_S = 8.0, 2.0
# After a pause that was given up, the queries that have piled up get this long.
RECOVERY_S = 2.0


def has_long_transactions(facts: MemberFacts) -> bool:
    """Return whether a client of this member is in a long transaction; False if the server cannot tell."""
    try:
        return member_sql(facts, LONG_TRANSACTIONS_SQL, SQL_TIMEOUT_S) != "0"
    except HostError:
        return False


def wait_for_long_transactions(facts: MemberFacts, timeout_s: float) -> float:
    """Wait until this member has no long transaction, and return what is left of the timeout. Nobody is held up."""
    for elapsed_s in polls(timeout_s, POLL_S):
        if not has_long_transactions(facts):
            return timeout_s - elapsed_s
    print("a long transaction has not ended in time, and may be cut off")
    return 0.0


@contextmanager
def poolers_paused(facts: MemberFacts, timeout_s: float) -> Iterator[None]:
    """Run the block while the poolers hold all queries. They go on by themselves when the database has a leader.

    If transactions do not finish at once, the pause is given up and tried again later. After ``timeout_s`` the block
    runs in spite of them.
    """
    deadline_s = time.monotonic() + timeout_s
    # The first attempt that ends after the deadline is the last.
    for elapsed_s in polls(FOREVER, RECOVERY_S):
        if elapsed_s:
            wait_for_long_transactions(facts, deadline_s - time.monotonic())
        with ExitStack() as connections:
            if pause_poolers(facts, connections) or time.monotonic() >= deadline_s:
                yield
                return


def pause_poolers(facts: MemberFacts, connections: ExitStack) -> bool:
    """Pause all poolers that answer, until ``connections`` closes. Return whether their transactions have ended."""
    if not facts.poolers:
        return True
    context = peers.anonymous_tls_context(facts.tls)
    context.load_cert_chain(f"{facts.tls}/api/host.crt", f"{facts.tls}/api/host.key")

    def connect(name: str) -> ssl.SSLSocket:
        address, port = facts.poolers[name].split(":")
        tls_socket = peers.open_tls_socket((address, int(port)), address, context, CONNECT_TIMEOUT_S)
        connection = connections.enter_context(tls_socket)
        next(peers.receive(str, connection, CONNECT_TIMEOUT_S))
        return connection

    def pause(name: str) -> str:
        peers.send(ready_poolers[name], "pause")
        return next(peers.receive(str, ready_poolers[name], ANSWER_TIMEOUT_S))

    # Nobody is paused until all are ready, so that a slow or dead host holds up no query.
    ready_poolers, unreachable = peers.query_peers(facts.poolers, connect)
    answers, silent = peers.query_peers(ready_poolers, pause)
    for name, reason in unreachable.items():
        print(f"{name} is not paused, so its queries may fail: {reason}")
    return not silent and "busy" not in answers.values()
