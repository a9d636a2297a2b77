"""What the design tells the program."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Dns:
    """How a TXT record is set: by updates to a ``server``, or by a ``command``. ``key``: the file for either."""

    server: str
    command: str
    key: Path


@dataclass(frozen=True, slots=True)
class Edge:
    """The unit that shows the certificate, the files that it reads, and those of the cluster's own CA."""

    unit: str
    certificate: Path
    key: Path
    own_certificate: Path
    own_key: Path


@dataclass(frozen=True, slots=True)
class Settings:
    """All that one host must know.

    ``peers``: the address of every other edge host, at both sites. ``tls``: the folder with what shows them who this
    is. ``authority``: its ACME directory, "" for Let's Encrypt. ``config``: that of dehydrated.
    ``generation``: changes with `replace` and `rotate`; a certificate of another one is replaced.
    """

    host: str
    peers: dict[str, str]
    port: int
    tls: Path
    names: tuple[str, ...]
    authority: str
    config: Path
    state: Path
    edge: Edge
    dns: Dns | None
    generation: str = ""

    @property
    def failure(self) -> Path:
        """The file that says why the certificate is not what it should be."""
        return self.state / "failure"

    @property
    def flag(self) -> Path:
        """The lock that is held while this host orders, or waits to."""
        return self.state / "ordering.lock"
