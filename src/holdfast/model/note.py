"""Note: engine-specific text about a layer, for the design document."""

from dataclasses import dataclass
from enum import Enum, auto


class Topic(Enum):
    """The chapter that a note belongs to."""

    ARCHITECTURE = auto()
    BACKUPS = auto()
    SECURITY = auto()
    MONITORING = auto()
    RISKS = auto()
    ASSUMPTIONS = auto()


@dataclass(frozen=True, slots=True)
class Note:
    """A few whole sentences in plain text that describe a layer with its options."""

    topic: Topic
    text: str
