"""How operators log in to the servers."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Ssh:
    """The SSH settings.

    - ``operators``: the public keys that may log in, by name; empty if Holdfast does not manage the keys.
    - ``key``: the path of the operator's private key; "" for the defaults of SSH.
    - ``jump``: the jump host, if any.
    - ``has_explicit_user``: whether the cluster file sets the user. If not, ``~/.ssh/config`` may override the
      default user, root.
    """

    user: str
    port: int
    key: str
    operators: Mapping[str, str] = field(default_factory=dict)
    jump: str = ""
    has_explicit_user: bool = False
