"""Rotation: passwords and CAs are replaced in three phases, so that no client is ever refused."""

from enum import StrEnum

from holdfast.core.contract.parts import value_mark

# The name under which the vault keeps the phase.
PHASE_KEY = "rotation/phase"


class Phase(StrEnum):
    """The phase of a rotation. A phase begins only when every server has finished the previous one."""

    NONE = ""
    # Servers accept old and new credentials; clients still present the old ones.
    ACCEPT = "accept"
    # Servers accept both; clients present the new ones.
    SWITCH = "switch"
    # Servers accept only the new ones. The design is the same as in NONE.
    REVOKE = "revoke"

    @property
    def overlaps(self) -> bool:
        """Whether old and new credentials are both valid.

        Only then may a design refer to `old_value_name` and `new_value_name`.
        """
        return self in (Phase.ACCEPT, Phase.SWITCH)

    @property
    def next_phase(self) -> "Phase":
        """The next phase; NONE after the last one."""
        phases = list(Phase)
        return phases[(phases.index(self) + 1) % len(phases)]

    def accepted_passwords(self, secret: str) -> tuple[str, ...]:
        """Return a placeholder (see `value_mark`) for each password that a server must accept for a secret."""
        names = (old_value_name(secret), new_value_name(secret)) if self.overlaps else (secret,)
        return tuple(map(value_mark, names))

    @property
    def comment(self) -> str:
        """A comment line for a configuration file while two CAs are trusted; "" at all other times.

        Some units read the CAs only at startup. With this line, such a unit's configuration file changes whenever the
        set of trusted CAs does, and that change restarts the unit. No space may follow the "#", because changes of
        ordinary comments restart nothing (see `host/comments.py`).
        """
        return "#rotation: two CAs are trusted\n" if self.overlaps else ""


def old_value_name(name: str) -> str:
    """Return the name that refers to a credential as it was before the rotation."""
    return f"rotation/old/{name}"


def new_value_name(name: str) -> str:
    """Return the name that refers to a credential as it will be after the rotation."""
    return f"rotation/new/{name}"
