"""The mail queue of a host: its entries as the relay reports them, and its limits."""

from dataclasses import dataclass
from enum import StrEnum

# The limits of the queue. They apply to each application on each host, and once more to its quarantine.
MAX_MAILS, MAX_MIB, QUEUE_RETENTION_DAYS = 5000, 500, 14
# The file with `mail.per_hour` for each application that may send.
LIMITS_FILE = "/etc/exim4/limits.json"
# The lock of an application's allowance, in the spool.
LOCK_NAME = "allowance-{application}.lock"
# The application name for mail from root. No layer can have this name, because layer names are in lower case.
HOST_ITSELF = "ROOT"


class MailState(StrEnum):
    """Why a mail is still queued. Only waiting and held mail is sent automatically."""

    WAITING = "waiting"
    # The mail service has rejected the mail permanently.
    REFUSED = "refused"
    # The application has exceeded its hourly limit.
    HELD = "held"
    # The application is configured with `mail: catch`, so its mail never leaves the host.
    CAUGHT = "caught"
    # The mail has not left in `QUEUE_RETENTION_DAYS`, or has more recipients than the hourly limit.
    QUARANTINED = "quarantined"

    @property
    def is_held_back(self) -> bool:
        """Whether the mail may be spam or outdated, so that the operator must ask for it to be sent at once."""
        return self in (MailState.HELD, MailState.QUARANTINED)


@dataclass(frozen=True, slots=True)
class QueuedMail:
    """One queued mail. ``accepted_s``: when it was accepted (Unix time). ``reason``: why the last attempt failed."""

    id: str
    application: str
    state: MailState
    accepted_s: float
    to: tuple[str, ...]
    subject: str
    reason: str
