"""Rules for a host's outgoing connections in the cluster. They cover loopback, which applications share."""

from dataclasses import dataclass

from holdfast.model.parts import User


@dataclass(frozen=True, slots=True)
class UntrustedUser:
    """A system user that runs unreviewed code for a member, such as an application or a build.

    In the cluster it may reach only public ports, the member's ports, and needed services of the kinds in ``uses``.
    ``ids``: the first and last UID of further, unnamed users that run the same code.
    ``layer``: the layer that the code belongs to. ``blocked_ports``: TCP ports blocked outside the cluster, too.
    """

    user: User
    uses: tuple[str, ...] = ()
    ids: tuple[int, int] | None = None
    layer: str = ""
    blocked_ports: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class AllowedPorts:
    """The ports open to an untrusted user. ``uses``: address and port pairs. ``own``: ports it may also listen on."""

    untrusted: UntrustedUser
    own: tuple[int, ...]
    uses: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class UnauthenticatedPort:
    """A port without authentication, and the system users of this host that may connect to it, besides root."""

    address: str
    port: int
    users: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class EgressRules:
    """The egress rules of one host. ``ports``: all ports of the cluster. ``closed``: the non-public ones."""

    allowed: tuple[AllowedPorts, ...]
    unauthenticated: tuple[UnauthenticatedPort, ...]
    ports: tuple[int, ...]
    closed: tuple[int, ...]
