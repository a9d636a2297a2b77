"""The releases of Debian that Holdfast knows."""

from enum import IntEnum


class Debian(IntEnum):
    """A release of Debian, by its number. Debian 12 cannot run a cluster; labs use it as a legacy server."""

    BOOKWORM = 12
    TRIXIE = 13
    FORKY = 14

    @property
    def codename(self) -> str:
        """The name of the release in apt's sources, such as "trixie"."""
        return self.name.lower()

    @property
    def is_preview(self) -> bool:
        """Whether this is still Debian's "testing", whose packages may change at any time."""
        return self > STABLE


STABLE = Debian.TRIXIE
