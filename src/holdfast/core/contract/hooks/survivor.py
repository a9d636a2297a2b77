"""Data types for `holdfast restore --survivor`, which restarts a cluster from its only remaining server."""

import json
from collections.abc import Mapping
from dataclasses import dataclass

# Prefixes of vault keys: one for the lock-out tokens (see `LostHost`), and one for the `LostHost` records.
TOKEN_PREFIX, LOST_HOST_PREFIX = "lockout/", "vault/lost/"


@dataclass(frozen=True, slots=True)
class Survival:
    """An engine's two commands on the survivor. Both run as root with the old configuration, and are idempotent.

    - ``assess_argv``: prints which data the survivor may lack, and fails if its copy is unusable. It changes nothing.
      It is empty for data that the cluster can do without.
    - ``detach_argv``: runs while all members are stopped, and prepares the data for starting as a group of one.
    """

    assess_argv: tuple[str, ...]
    detach_argv: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LostHost:
    """A host that the operator has declared lost. The vault stores it as JSON, so its fields must not be renamed.

    - ``address``: its address outside the WireGuard tunnel.
    - ``tokens``: the secrets that lock it out; there are several during a rotation. Normally only the host and the
      vault know a token. When the host is declared lost, its token is published to the other hosts. If the host
      returns, it sees that its token was published, and takes itself out of service. A newly installed host with the
      same name and address is not affected, because it gets another token.
    - ``since``: the Unix time at which it was declared lost.
    """

    name: str
    address: str
    tokens: tuple[str, ...]
    since: float


def lost_hosts_in(vault: Mapping[str, str]) -> tuple[LostHost, ...]:
    """Return the hosts that were declared lost, the earliest first."""
    entries = (json.loads(text) for name, text in sorted(vault.items()) if name.startswith(LOST_HOST_PREFIX))
    return tuple(LostHost(**entry | {"tokens": tuple(entry["tokens"])}) for entry in entries)
