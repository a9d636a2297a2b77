"""The defaults that a version has changed. The first plan for an older cluster names those that affect it."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NewDefault:
    """A changed default that applies because the cluster file does not choose.

    - ``change``: the new behaviour, such as "backups are on".
    - ``effect``: what the operator or the customers will notice.
    - ``old_line``: the setting that keeps the old behaviour, such as "layers.cache.eviction: allkeys-lru"; "" if
      there is none.
    - ``since``: the version that made the change.
    """

    change: str
    effect: str
    old_line: str
    since: tuple[int, int] = (2, 0)
