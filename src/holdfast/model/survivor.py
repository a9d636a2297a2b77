"""Values for continuing from the only remaining server: `holdfast restore --survivor`."""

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
    """A host that was given up. It is stored in the vault as JSON, so its fields must not be renamed.

    - ``address``: where other hosts reach it without a tunnel.
    - ``tokens``: its lock-out tokens; there are several during a rotation. Only the host and the vault know a token
      until the host is given up. The token is then published to the other hosts. If the lost host returns, it
      sees that its token was published, and takes itself out of service. A newly installed host with the
      same name and address is not affected, because it gets another token.
    - ``since``: the Unix time at which it was given up.
    """

    name: str
    address: str
    tokens: tuple[str, ...]
    since: float


def lost_hosts_in(vault: Mapping[str, str]) -> tuple[LostHost, ...]:
    """Return the hosts that were given up, the earliest first."""
    entries = (json.loads(text) for name, text in sorted(vault.items()) if name.startswith(LOST_HOST_PREFIX))
    return tuple(LostHost(**entry | {"tokens": tuple(entry["tokens"])}) for entry in entries)
