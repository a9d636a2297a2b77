"""The settings that the design passes to the program."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class DnsSettings:
    """How to set a TXT record: by dynamic updates to ``server``, or by ``command``. Both use ``key_file``."""

    server: str
    command: str
    key: Path


@dataclass(frozen=True, slots=True)
class EdgeSettings:
    """The edge's unit, the certificate and key that it reads, and the internal ones from the cluster's own CA."""

    unit: str
    certificate: Path
    key: Path
    own_certificate: Path
    own_key: Path


@dataclass(frozen=True, slots=True)
class AcmeSettings:
    """The settings of one edge host.

    - ``peers``: the address of every other edge host, at both sites.
    - ``tls_dir``: the folder with the certificates by which edge hosts authenticate each other.
    - ``names``: the domains that the certificate must cover.
    - ``authority``: the URL of the ACME directory, or "" for Let's Encrypt.
    - ``config_file``: dehydrated's configuration file.
    - ``generation``: a value that changes when a host is replaced or the secrets are rotated. A certificate that was
      ordered in another generation is replaced.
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
