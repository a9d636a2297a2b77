"""Values for continuing from the only remaining server: `holdfast restore --survivor`."""

import json
from collections.abc import Mapping
from dataclasses import dataclass

# Vault key prefixes: each host's lock-out token by host name, and a `LostHost` for each host that was given up.
TOKENS, LOST_HOSTS = "lockout/", "vault/lost/"


@dataclass(frozen=True, slots=True)
class Survival:
    """An engine's two commands on the survivor. Both run as root with the old configuration, and are idempotent.

    - ``assess`` changes nothing. It prints what this copy may lack, and fails if the copy is unusable; () for data
      that the cluster can do without.
    - ``detach`` runs while all members are stopped, and makes the copy fit to start as a group of one.
    """

    assess: tuple[str, ...]
    detach: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LostHost:
    """A host that was given up at the Unix time ``since``. ``address``: where others reach it without a tunnel.

    Its ``tokens`` (several during a rotation) were known only to it and to the vault. Now they are public, and prove
    to that one machine that an operator gave it up. A successor with the same name and address has another token.
    """

    name: str
    address: str
    tokens: tuple[str, ...]
    since: float


def lost_hosts_in(vault: Mapping[str, str]) -> tuple[LostHost, ...]:
    """Return the hosts that were given up, the earliest first."""
    entries = (json.loads(text) for name, text in sorted(vault.items()) if name.startswith(LOST_HOSTS))
    return tuple(LostHost(**entry | {"tokens": tuple(entry["tokens"])}) for entry in entries)
