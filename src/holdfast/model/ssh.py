"""How operators log in to the servers."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Ssh:
    """How the servers are reached. ``operators``: the public keys that may log in, by name; none: not managed.

    ``names_user``: the file says who the user is. Otherwise ``~/.ssh/config`` may name another one than root.
    """

    user: str
    port: int
    key: str
    operators: Mapping[str, str] = field(default_factory=dict)
    jump: str = ""
    names_user: bool = False
