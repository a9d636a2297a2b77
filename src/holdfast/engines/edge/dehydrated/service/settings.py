"""The settings of the program that manages the public certificate."""

from dataclasses import dataclass
from pathlib import Path

from holdfast.common.stored_keys import stored_keys


@stored_keys(key_file="key")
@dataclass(frozen=True, slots=True)
class DnsSettings:
    """How to set a TXT record: by dynamic updates to ``server``, or by ``command``. Both use ``key_file``."""

    server: str
    command: str
    key_file: Path


@stored_keys(internal_certificate="own_certificate", internal_key="own_key")
@dataclass(frozen=True, slots=True)
class EdgeSettings:
    """The edge's unit, and the paths from which it reads its certificate and key.

    The internal certificate and key come from the cluster's own CA. They are used until a public one is issued.
    """

    unit: str
    certificate: Path
    key: Path
    internal_certificate: Path
    internal_key: Path


@stored_keys(tls_dir="tls", config_file="config", state_dir="state")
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
    tls_dir: Path
    names: tuple[str, ...]
    authority: str
    config_file: Path
    state_dir: Path
    edge: EdgeSettings
    dns: DnsSettings | None
    generation: str = ""

    @property
    def failure_file(self) -> Path:
        """The file that records why the last renewal failed, or why it omitted some domains."""
        return self.state_dir / "failure"

    @property
    def ordering_lock(self) -> Path:
        """The lock that is held while this host orders a certificate or waits for its turn."""
        return self.state_dir / "ordering.lock"
