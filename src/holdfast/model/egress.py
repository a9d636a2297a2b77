"""Who on a host may connect to what in the cluster. Loopback is a network, too, and other applications are on it."""

from dataclasses import dataclass

from holdfast.model.parts import User


@dataclass(frozen=True, slots=True)
class UntrustedUser:
    """A system user by which a member runs programs that nobody here has read: those of an application, of a build.

    Of the cluster they reach the public ports, the member's own, and what it needs of the kinds in ``uses``.
    ``ids``: the first and last number of further users of the same programs, who have no names.
    ``layer``: whose programs they are. ``barred``: TCP ports that are closed to them outside the cluster, too.
    """

    user: User
    uses: tuple[str, ...] = ()
    ids: tuple[int, int] | None = None
    layer: str = ""
    barred: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Reach:
    """What such a user reaches: pairs of address and port, and its ``own`` ports, on which it may listen as well."""

    untrusted: UntrustedUser
    own: tuple[int, ...]
    uses: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class Trusting:
    """A port that believes whoever connects, and the system users of this host that may, beside root."""

    address: str
    port: int
    users: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Outgoing:
    """The rules of one host. ``ports``: all of the cluster; ``closed``: those that are not for everybody."""

    reaches: tuple[Reach, ...]
    trusting: tuple[Trusting, ...]
    ports: tuple[int, ...]
    closed: tuple[int, ...]
