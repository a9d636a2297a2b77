"""The settings that the design passes to the program."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class DnsSettings:
    """How to set a TXT record: by dynamic updates to ``server``, or by ``command``. Both use the file ``key``."""

    server: str
    command: str
    key: Path


@dataclass(frozen=True, slots=True)
class EdgeSettings:
    """The edge's unit, the certificate and key that it reads, and the pair from the cluster's own CA."""

    unit: str
    certificate: Path
    key: Path
    own_certificate: Path
    own_key: Path


@dataclass(frozen=True, slots=True)
class AcmeSettings:
    """The settings of one edge host.

    ``peers``: the address of every other edge host, at both sites. ``tls``: the folder with the credentials for them.
    ``authority``: the ACME directory URL, "" for Let's Encrypt. ``config``: dehydrated's configuration file.
    ``generation``: changes with `replace` and `rotate`; a certificate of another generation is replaced.
    """

    host: str
    peers: dict[str, str]
    port: int
    tls: Path
    names: tuple[str, ...]
    authority: str
    config: Path
    state: Path
    edge: EdgeSettings
    dns: DnsSettings | None
    generation: str = ""

    @property
    def failure_file(self) -> Path:
        """The file that records why the last renewal failed or left out names."""
        return self.state / "failure"

    @property
    def ordering_lock(self) -> Path:
        """The lock that is held while this host orders a certificate or waits for its turn."""
        return self.state / "ordering.lock"
