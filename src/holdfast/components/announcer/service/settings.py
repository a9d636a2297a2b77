"""The announcer's settings, as written by the design."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class AnnouncerSettings:
    """The options of ``announce``, and facts about this host.

    ``in_charge``: the file that holds the term while this site is in charge; "" if that does not matter. ``holder``:
    the file that records whether this host holds the floating address; "" if no other host could. ``alone``: the
    file that records whether it reaches no other edge host. ``addresses``: where traffic must go.
    """

    state: str
    key: str
    site: str
    in_charge: str
    holder: str
    alone: str
    host: str
    addresses: list[str]
    provider: str
    endpoint: str
    takes_s: float
    command: str
    is_here: str
    dry_run: str
    dns: str
    names: list[str]

    @property
    def can_locate_address(self) -> bool:
        """Whether there is a way to learn where the address is."""
        return bool(self.provider or self.is_here)

    @property
    def timeout_s(self) -> float:
        """The time limit of a command or a move. It is generous, because starting over is no faster than waiting."""
        return max(30.0, 2 * self.takes_s)
