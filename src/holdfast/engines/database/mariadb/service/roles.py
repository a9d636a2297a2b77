"""Decide which member takes the writes.

The writer's name is stored in a replicated row. All members see changes to that row in the same order, and a
partitioned member can neither change the row nor serve. So serving members never disagree about the writer.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from .decision import RUNS
from .state import MemberState

WRITER, REPLICA = "writer", "replica"
# Values of `wsrep_local_state`. A donor is sending its data to a joining member; a synced member has all changes.
DONOR, SYNCED = 2, 4


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """A server's status, taken from its status variables and from the table that names the writer.

    - ``is_primary``: it is in the primary component, which has a quorum.
    - ``cluster`` and ``position``: the UUID of its cluster, and the number of its last commit.
    - ``writer``: the name of the cluster's writer; "" for none.
    - ``receive_queue_length``: how many write-sets it has yet to apply.
    - ``stands_aside``: it lags, so it takes no clients and no longer pauses the others by flow control (`stuck.py`).
    - ``nodes``: the node UUID and the name of each of the ``members``.
    """

    is_primary: bool
    is_ready: bool
    wsrep_state: int
    members: tuple[str, ...]
    cluster: str
    position: int
    writer: str = ""
    read_only: bool = False
    requests_flow_control: bool = False
    receive_queue_length: int = 0
    stands_aside: bool = False
    rejects_queries: bool = False
    nodes: tuple[tuple[str, str], ...] = ()

    @property
    def serves(self) -> bool:
        """Whether the server can take clients."""
        return self.is_primary and self.is_ready and self.wsrep_state in (DONOR, SYNCED)


def parse_server_status(status: Mapping[str, str], members: Sequence[str], writer: str) -> ServerStatus:
    """Parse the status variables of a server. ``members`` has ``UUID/NAME`` for each member of its cluster."""
    nodes = tuple((node_id, name) for node_id, _, name in (member.rpartition("/") for member in members))
    return ServerStatus(
        is_primary=status.get("wsrep_cluster_status") == "Primary",
        is_ready=status.get("wsrep_ready") == "ON",
        wsrep_state=int(status.get("wsrep_local_state", 0)),
        members=tuple(sorted(name for _, name in nodes)),
        cluster=status.get("wsrep_cluster_state_uuid", ""),
        position=int(status.get("wsrep_last_committed", -1)),
        writer=writer,
        read_only=status.get("read_only") == "ON",
        requests_flow_control=status.get("wsrep_flow_control_requested") in ("true", "ON"),
        receive_queue_length=int(status.get("wsrep_local_recv_queue", 0)),
        stands_aside=status.get("stands_aside") == "ON",
        rejects_queries=status.get("reject_queries", "NONE") != "NONE",
        nodes=nodes,
    )


def role_of(host: str, server: ServerStatus) -> str:
    """Return the role of a member, or "" if it must not take clients."""
    if not server.serves:
        return ""
    if server.writer == host and not server.read_only:
        return WRITER
    return "" if server.stands_aside else REPLICA


def has_current_binlog(state: MemberState) -> bool:
    """Return whether a member's binlog keeps up with the cluster.

    This is also true for a lagging member that stands aside (`stuck.py`): it has no role, but is still synced.
    """
    return bool(state.role) or state.wsrep_state == SYNCED


def is_in_step(other: MemberState, host: str, cluster: str) -> bool:
    """Return whether another member has the data of ``cluster``, and receives the commits of ``host``."""
    # A member takes a new peer for an arbitrator until its own settings name that peer.
    is_together = other.cluster == cluster and host in (*other.members, *other.arbitrators)
    return is_together and other.phase == RUNS and other.wsrep_state in (DONOR, SYNCED)


def choose_archiver(members: Sequence[str], writer: str, corrupt_members: Collection[str] = ()) -> str:
    """Return the member that makes the backups, or "" if there are no members.

    A member that is not corrupt is preferred. Among those, a replica is preferred to the writer. If several members
    remain, the last one in ``members`` is chosen.
    """
    return max(
        members, key=lambda name: (name not in corrupt_members, name != writer, members.index(name)), default=""
    )


def healthy_replicas(others: Mapping[str, MemberState]) -> list[str]:
    """Return the replicas that can take over the clients of a corrupt member."""
    return [name for name, state in others.items() if state.role == REPLICA and not (state.damage or state.trouble)]


def should_claim(server: ServerStatus) -> bool:
    """Return whether a member should claim the writer's role because the writer has left. The first claim wins."""
    return server.serves and not server.stands_aside and server.writer not in server.members


def is_left_out(host: str, others: Iterable[MemberState]) -> bool:
    """Return whether the other members report that they serve in a cluster without ``host``.

    A member cannot learn this from its own status. That status looks the same whether the member is still catching
    up, or has dropped out after a failed state transfer.
    """
    clusters = [state.members for state in others if state.role]
    return bool(clusters) and not any(host in members for members in clusters)
