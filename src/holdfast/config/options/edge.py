"""The options of the edge that other layers read too: the floating address, certificates and the limit on uploads."""

from pydantic import Field

from holdfast.config.fields import Address, BodySize, Interface, Section
from holdfast.config.options.acme import AcmeAccount, AcmeDns
from holdfast.config.options.announce import Announce


class SharedEdgeOptions(Section):
    """A part of `EdgeOptions`.

    ``interface`` may be empty. The interface with a route to the address's network, or to the internet, is then used.
    """

    vip: Address | None = Field(default=None, description="Floating address of the cluster; one edge host holds it.")
    interface: Interface = Field(default="", description="Interface for `vip`; by default found from the routes.")
    announce: Announce | None = Field(
        default=None,
        description="For networks in which a host cannot take over `vip` by itself. `{provider, key}` moves the "
        "address at `hetzner` or `digitalocean`. `{command, is_here, dry_run, packages, key}` moves it at any other "
        "provider. `takes` is how long a move needs (15s). `{dns, key}` points your domains to the site in charge.",
    )
    acme: str = Field(
        default="",
        pattern=r"^([^@\s]+@[^@\s]+)?$",
        description="Your mail address for Let's Encrypt. If it is set, one certificate for all domains is obtained "
        "and renewed automatically. By setting it, you accept the terms of Let's Encrypt.",
    )
    acme_server: str = Field(
        default="", pattern=r"^(https://\S+)?$", description="ACME directory URL of a CA other than Let's Encrypt."
    )
    acme_account: AcmeAccount | None = Field(
        default=None, description="`{id, key}`, if that CA requires External Account Binding. `key` names a file."
    )
    acme_dns: AcmeDns | None = Field(
        default=None,
        description="Validates the domains through DNS instead of port 80. Required for wildcard domains. Use "
        "`{server, key}` for a name server that accepts updates, or `{command, packages, key}` for a provider's API.",
    )
    max_body_size: BodySize = Field(
        default="64m",
        description="Largest request body (upload), such as 16m or 2g; 0 for no limit. Larger ones get status 413.",
    )
    waiting_page: str = Field(
        default="",
        description="An HTML file of up to 64 kB beside this file, for visitors who wait while the site is busy. "
        "It should load nothing from the site. Browsers reload it by themselves.",
    )
    app_tls: bool = Field(
        default=True, description="Encrypts traffic on its way to the hosts of applications and of internal services."
    )

    @property
    def moved_by_provider(self) -> bool:
        """Whether a provider routes the floating address, and must be notified when it moves."""
        return bool(self.announce and not self.announce.dns)

    @property
    def visitor_host_header(self) -> str:
        """The ``Host`` header that a visitor's browser sends; "" if unknown."""
        return self.vip or ""

    @property
    def own_domains(self) -> tuple[str, ...]:
        """The domains for which the edge itself answers requests."""
        return ()

    @property
    def is_behind_balancer(self) -> bool:
        """Whether the edge is behind a load balancer."""
        return False
