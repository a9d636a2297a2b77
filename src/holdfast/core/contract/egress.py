"""Rules for a host's outgoing connections within the cluster, including those to the host's own loopback address."""

from dataclasses import dataclass
from zlib import crc32

from holdfast.core.contract.parts import User


def connection_mark(user_name: str) -> int:
    """Return the number with which rules mark the connections of an untrusted user.

    It is a checksum of the name, so that it stays the same when other users are added.
    """
    return crc32(user_name.encode())


@dataclass(frozen=True, slots=True)
class UntrustedUser:
    """A system user that runs unreviewed code for a member, such as an application or a build.

    Within the cluster it may reach only public ports, the member's ports, and some services that the member needs.

    - ``allowed_kinds``: the kinds of service that it may reach, among those that the member needs.
    - ``ids``: the first and last of a range of additional UIDs that run the same code, as in a container.
    - ``layer``: the layer that the code belongs to.
    - ``blocked_ports``: TCP ports that it may not reach anywhere, not even outside the cluster.
    - ``local_ports``: further ports of the cluster that it may reach on this host's loopback address.
    """

    user: User
    allowed_kinds: tuple[str, ...] = ()
    ids: tuple[int, int] | None = None
    layer: str = ""
    blocked_ports: tuple[int, ...] = ()
    local_ports: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class AllowedPorts:
    """The ports that an untrusted user may connect to.

    - ``own_ports``: the ports of the member that the user belongs to. The user may also listen on them.
    - ``foreign_endpoints``: the (address, port) pairs at which another component uses one of those port numbers.
    - ``endpoints``: the (address, port) pairs of the services that the user may reach.
    """

    untrusted: UntrustedUser
    own_ports: tuple[int, ...]
    foreign_endpoints: tuple[tuple[str, int], ...]
    endpoints: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class UnauthenticatedPort:
    """A port without authentication, and the system users of this host that may connect to it, besides root.

    ``is_local``: whether the port is on this host. If so, the restriction applies to all of the host's addresses.
    """

    address: str
    port: int
    users: tuple[str, ...]
    is_local: bool


@dataclass(frozen=True, slots=True)
class EgressRules:
    """The egress rules of one host.

    - ``allowed``: the ports that each untrusted user may connect to.
    - ``unauthenticated``: the ports that need no authentication, each with the users that may connect to it.
    - ``ports``: all ports that the cluster uses.
    - ``private_ports``: the cluster's ports that are not open to the public.
    """

    allowed: tuple[AllowedPorts, ...]
    unauthenticated: tuple[UnauthenticatedPort, ...]
    ports: tuple[int, ...]
    private_ports: tuple[int, ...]
