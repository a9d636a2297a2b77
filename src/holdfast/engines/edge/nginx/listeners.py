"""The public ports of the edge: IPv4 and IPv6, direct or through a TCP load balancer."""

from dataclasses import dataclass

from holdfast.core.contract.context import Admission
from holdfast.engines.edge.nginx.spec import PROXY_HTTP_PORT, PROXY_HTTPS_PORT, NginxOptions

HTTPS_PORT, HTTP_PORT = 443, 80
FOLDER = "/etc/nginx/holdfast"
_SOCKET_OPTIONS = "default_server backlog=4096 so_keepalive=60s:10s:6"


@dataclass(frozen=True, slots=True)
class Listeners:
    """The ``listen`` directives of one server block.

    - ``ports``: the arguments of each directive: a port, followed by its options.
    - ``ipv6_file``: the path of the file that has the same directives for IPv6.
    """

    ports: tuple[str, ...]
    ipv6_file: str

    @property
    def ipv6_pattern(self) -> str:
        """A glob that matches `ipv6_file` only if the kernel has IPv6, for use in an ``include`` directive.

        Without IPv6, nginx would fail to start if it included that file. The glob leads through /proc/sys/net/ipv6,
        which exists only with IPv6, and nginx ignores a glob that matches nothing. Unlike a check at installation,
        the glob stays correct if the host later boots with IPv6 switched on or off.
        """
        return f"/proc/sys/net/ipv[6]/../../../..{self.ipv6_file}"


def site_listeners(options: NginxOptions) -> Listeners:
    """Return the listeners of the server block that serves all sites."""
    http_listeners = [str(HTTP_PORT)]
    if options.proxy_protocol:
        http_listeners.append(f"{PROXY_HTTP_PORT} proxy_protocol")
    ports = tuple(f"{listener} {_SOCKET_OPTIONS}" for listener in (*_tls_listeners(options), *http_listeners))
    return Listeners(ports, f"{FOLDER}/ipv6-sites.conf")


def unknown_name_listeners(options: NginxOptions) -> Listeners:
    """Return the listeners of the server block that rejects the TLS handshake for unknown names."""
    return Listeners(_tls_listeners(options), f"{FOLDER}/ipv6-unknown-names.conf")


def _tls_listeners(options: NginxOptions) -> tuple[str, ...]:
    if options.proxy_protocol:
        return (f"{HTTPS_PORT} ssl", f"{PROXY_HTTPS_PORT} ssl proxy_protocol")
    return (f"{HTTPS_PORT} ssl",)


def public_ports(options: NginxOptions) -> tuple[int, ...]:
    """Return all ports that accept visitors' connections."""
    return (HTTPS_PORT, HTTP_PORT, *(admission.port for admission in admissions(options)))


def admissions(options: NginxOptions) -> tuple[Admission, ...]:
    """Return the firewall rules that open the ports of the PROXY protocol to the trusted proxies.

    The PROXY protocol needs its own ports, because a port that expects it rejects ordinary connections.
    """
    ports = (PROXY_HTTPS_PORT, PROXY_HTTP_PORT) if options.proxy_protocol else ()
    return tuple(Admission(port, options.trusted_proxies, "load balancers: PROXY protocol") for port in ports)
