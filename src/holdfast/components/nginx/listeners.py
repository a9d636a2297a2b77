"""The ports at which visitors come in: by IPv4 and IPv6, directly or through a TCP balancer."""

from dataclasses import dataclass

from holdfast.components.nginx.spec import PROXY_HTTP_PORT, PROXY_HTTPS_PORT, NginxOptions
from holdfast.model.component import Admission

HTTPS_PORT, HTTP_PORT = 443, 80
FOLDER = "/etc/nginx/holdfast"
_SOCKET = "default_server backlog=4096 so_keepalive=60s:10s:6"


@dataclass(frozen=True, slots=True)
class Listeners:
    """What follows ``listen`` in one server. ``ipv6_file`` has the same for IPv6."""

    ports: tuple[str, ...]
    ipv6_file: str

    @property
    def ipv6_pattern(self) -> str:
        """A pattern that matches `ipv6_file` only where the kernel has IPv6: without it, nginx would not start.

        No program has to look before each start and reload, and a host may boot with another setting.
        """
        return f"/proc/sys/net/ipv[6]/../../../..{self.ipv6_file}"


def of_sites(options: NginxOptions) -> Listeners:
    """Return those of the server that has all sites."""
    plain = (str(HTTP_PORT), *((f"{PROXY_HTTP_PORT} proxy_protocol",) if options.proxy_protocol else ()))
    return Listeners(tuple(f"{each} {_SOCKET}" for each in (*_tls(options), *plain)), f"{FOLDER}/ipv6-sites.conf")


def of_unknown_names(options: NginxOptions) -> Listeners:
    """Return those of the server that refuses the handshake."""
    return Listeners(_tls(options), f"{FOLDER}/ipv6-unknown-names.conf")


def _tls(options: NginxOptions) -> tuple[str, ...]:
    return (f"{HTTPS_PORT} ssl", *((f"{PROXY_HTTPS_PORT} ssl proxy_protocol",) if options.proxy_protocol else ()))


def public_ports(options: NginxOptions) -> tuple[int, ...]:
    """Return all ports at which visitors come in."""
    return (HTTPS_PORT, HTTP_PORT, *(each.port for each in admissions(options)))


def admissions(options: NginxOptions) -> tuple[Admission, ...]:
    """Return the ports for the PROXY protocol. A port with it takes nothing else, so 443 and 80 stay without."""
    ports = (PROXY_HTTPS_PORT, PROXY_HTTP_PORT) if options.proxy_protocol else ()
    return tuple(Admission(port, options.trusted_proxies, "load balancers: PROXY protocol") for port in ports)
