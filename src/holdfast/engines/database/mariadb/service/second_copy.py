"""Refuse writes while no second member has the data: galera-tool second_copy FACTS

Galera keeps its quorum when the others stop cleanly, and counts arbitrators and joiners, which have no data. So under
``durability: protection`` a member is read-only unless it has a *partner*: another data member that it has seen
synced, and that has been in its cluster ever since. Holdfast's own accounts are exempt from ``read_only``.

`status.py` runs the `SecondCopyGuard` at each poll. Commits would slip through between two polls, so the server also
runs this program when the last partner leaves (``wsrep_notify_cmd``), and commits nothing until it has ended.
"""

import sys
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing, suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import HostError

from .facts import NAMES, GaleraFacts, read_facts
from .peers import TIMEOUT_S, fetch_states
from .roles import ServerStatus, is_in_step
from .session import Session, SqlError, is_writable, kill_session, list_client_sessions

DURABILITY_FILE = Path(NAMES.durability_file)
# The node UUID of each partner, one per line. A member gets a new UUID at every start.
PARTNERS_FILE = Path(NAMES.partners_file)


def _read_words(path: Path) -> frozenset[str]:
    try:
        return frozenset(path.read_text().split())
    except FileNotFoundError:
        return frozenset()


def needs_partner(facts: GaleraFacts) -> bool:
    """Return whether commits need a second member. Raises OSError.

    A single member that gets peers keeps its old ``facts`` until they have their copies, and so goes on writing.
    """
    return bool(facts.other_members) and "protection" in _read_words(DURABILITY_FILE)


def lacks_partner(facts: GaleraFacts) -> bool:
    """Return whether this member must refuse writes. Raises OSError."""
    return needs_partner(facts) and not _read_words(PARTNERS_FILE)


def interrupt_clients(session: Session) -> None:
    """Refuse new statements, and end the sessions that might still get a commit acknowledged. Raises HostError.

    ``read_only`` alone would let running statements finish. It also waits for Galera, which waits for this program.
    """
    session.query("SET GLOBAL wsrep_reject_queries = ALL")
    for session_id, is_busy in list_client_sessions(session).items():
        if is_busy:
            kill_session(session, session_id)


def set_read_only(session: Session) -> None:
    """Set ``read_only``; if a lock is in the way, end all client sessions for the next attempt. Raises HostError."""
    try:
        session.query("SET STATEMENT lock_wait_timeout = 1 FOR SET GLOBAL read_only = 1")
    except SqlError:
        # An idle session may hold LOCK TABLES, and cannot release that while all queries are rejected.
        for session_id in list_client_sessions(session):
            kill_session(session, session_id)
        raise


class SecondCopyGuard:
    """Keeps the list of partners, and sets ``read_only`` by it. ``is_alone`` means that a partner is lacking."""

    def __init__(self, facts: GaleraFacts, session: Session) -> None:
        self._facts, self._session = facts, session
        self._partners = _read_words(PARTNERS_FILE)
        self._thread = ThreadPoolExecutor(1)
        self._search: Future[frozenset[str]] | None = None
        self.is_alone = False

    def reconcile(self, server: ServerStatus) -> None:
        """Allow or refuse writes. After a failure the next poll tries again."""
        if not self._facts.other_members:
            return
        try:
            is_needed = needs_partner(self._facts)
            # After `interrupt_clients`, the server may still list the member that has left.
            partners = self._find_partners(server) if is_needed and not server.rejects_queries else frozenset()
            self.is_alone = is_needed and not partners
            self._record_partners(partners)
            self._enforce(server)
        except (HostError, OSError) as error:
            print(f"cannot switch read_only: {error}", flush=True)

    def forget_partners(self) -> None:
        """Forget the partners of a server that has exited."""
        self._search = None
        with suppress(OSError):
            self._record_partners(frozenset())

    def _find_partners(self, server: ServerStatus) -> frozenset[str]:
        """Return the node UUIDs of the partners. A known one need not answer: Galera itself watches it."""
        peers = {node_id: name for node_id, name in server.nodes if name in self._facts.other_members}
        partners = self._partners.intersection(peers)
        if not self._search and len(partners) < len(peers):
            unknown_peers = {node_id: name for node_id, name in peers.items() if node_id not in partners}
            self._search = self._thread.submit(self._ask, unknown_peers, server.cluster)
        # A member that has a partner does not wait for the answers, which could delay a failover.
        if self._search and wait((self._search,), 0 if partners else TIMEOUT_S).done:
            search, self._search = self._search, None
            with suppress(OSError):
                partners |= search.result().intersection(peers)
        return partners

    def _ask(self, peers: dict[str, str], cluster: str) -> frozenset[str]:
        states = fetch_states(self._facts, peers.values())
        names = {name for name, state in states.items() if is_in_step(state, self._facts.host, cluster)}
        return frozenset(node_id for node_id, name in peers.items() if name in names)

    def _record_partners(self, partners: frozenset[str]) -> None:
        if partners != self._partners:
            files.replace(PARTNERS_FILE, "".join(f"{node_id}\n" for node_id in sorted(partners)))
            self._partners = partners

    def _enforce(self, server: ServerStatus) -> None:
        must_stop = self.is_alone and not server.read_only
        if must_stop and not server.serves:
            # Setting read_only pauses Galera, which must not happen while it changes its state or shuts down.
            if not server.rejects_queries:
                interrupt_clients(self._session)
            return
        if must_stop:
            interrupt_clients(self._session)
            set_read_only(self._session)
            print("no other member has the current data: refusing writes", flush=True)
        if must_stop or server.rejects_queries:
            self._session.query("SET GLOBAL wsrep_reject_queries = NONE")
        # With two sites, only `site.py` allows writes.
        if server.read_only and not self.is_alone and not self._facts.site_report_file:
            self._session.query("SET GLOBAL read_only = 0")
            print("accepting writes", flush=True)


if __name__ == "__main__":
    read_facts(sys.argv[1])
    try:
        with closing(Session()) as local_session:
            if is_writable(local_session):
                interrupt_clients(local_session)
    except HostError as failure:
        sys.exit(f"the clients could not be interrupted: {failure}")
