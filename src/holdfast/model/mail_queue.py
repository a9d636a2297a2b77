"""Mail that has not left its host: what the relay tells of it, and how much of it is kept."""

from dataclasses import dataclass
from enum import StrEnum

# For each application on each host.
MAX_MAILS, MAX_MIB, KEPT_DAYS = 5000, 500, 14
# In the place of an application, for what root sends. No layer has capital letters.
HOST_ITSELF = "ROOT"


class MailState(StrEnum):
    """Why a mail is still there. Only one that is waiting leaves by itself."""

    WAITING = "waiting"
    REFUSED = "refused"
    HELD = "held"
    CAUGHT = "caught"


@dataclass(frozen=True, slots=True)
class QueuedMail:
    """One mail. ``accepted_s``: when, in seconds since 1970. ``reason``: why the last attempt failed."""

    id: str
    application: str
    state: MailState
    accepted_s: float
    to: tuple[str, ...]
    subject: str
    reason: str
