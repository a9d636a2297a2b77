"""Rotation: passwords and CAs are replaced in three phases, so that no client meets a server that refuses it."""

from enum import StrEnum

from holdfast.model.parts import value

# The name under which the vault keeps the phase.
PHASE = "rotation/phase"


class Phase(StrEnum):
    """How far a rotation is. A phase begins only when every server has finished the one before."""

    NONE = ""
    # Servers accept the old and the new; clients still show the old.
    ACCEPT = "accept"
    # Servers accept both; clients show the new.
    SWITCH = "switch"
    # Servers accept the new only. The design is that of NONE.
    REVOKE = "revoke"

    @property
    def overlaps(self) -> bool:
        """Whether old and new are both valid; only then a design may name `old` and `new` values."""
        return self in (Phase.ACCEPT, Phase.SWITCH)

    @property
    def following(self) -> "Phase":
        """The next phase; NONE after the last one."""
        phases = list(Phase)
        return phases[(phases.index(self) + 1) % len(phases)]

    def accepted(self, secret: str) -> tuple[str, ...]:
        """Return the marks of all passwords that a server must accept for a secret."""
        return (value(old(secret)), value(new(secret))) if self.overlaps else (value(secret),)

    @property
    def comment(self) -> str:
        """A line for a file whose unit reads CAs at its start only: it comes and goes when the CAs change."""
        return "# A rotation is under way: two CAs are trusted.\n" if self.overlaps else ""


def old(name: str) -> str:
    """Return the name of what a value was before the rotation."""
    return f"rotation/old/{name}"


def new(name: str) -> str:
    """Return the name of what a value will be after the rotation."""
    return f"rotation/new/{name}"
