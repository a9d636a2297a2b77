"""The file locks (`flock` and `fcntl`) that this host's processes hold in the shared folder.

A brick forgets a host's locks when their connection ends, and GlusterFS never restores them. With
`client.strict-locks` the client does not open a locked file on that brick again. So the bricks on which the file is
still open are those that still have its lock.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.host.waiting import polls

from .facts import read_settings

# A lock counts only if it is in every sample for this long. Locks that are taken and released all the time then
# delay no restart, and it does not matter that the bricks' lists are read one after the other.
LASTING_S, SAMPLE_INTERVAL_S = 0.4, 0.05
OPEN_FILE_LINE, LOCK_LINE = (
    re.compile(r"fd\.\d+\.remote_fd = (-?\d+)"),
    re.compile(r"granted-posix-lock\[\d+\] = (.*)"),
)
NOT_OPEN = "-1"
# The client's description of a lock, and a number: a process can hold locks on several files that read the same.
LockKey = tuple[str, int]


@dataclass(frozen=True)
class HeldLock:
    """A lock that its holder believes to have, and that ``copies`` of the volume's ``brick_count`` bricks have."""

    copies: int
    brick_count: int

    @property
    def is_lost(self) -> bool:
        """Whether a majority of the bricks could give the lock to another process."""
        return 2 * self.copies <= self.brick_count

    @property
    def is_at_risk(self) -> bool:
        """Whether the lock is valid, but the restart of one more brick would end it."""
        return not self.is_lost and self.copies < self.brick_count


def count_copies(connection_states: Sequence[str]) -> Counter[LockKey]:
    """Return the number of bricks that have each lock, from the client's state of its connection to each brick.

    A lock is listed by all connections that it was taken on, which are a majority. One that fewer list has been
    released: a connection that had broken never forgets the file.
    """
    copies, listings = Counter[LockKey](), Counter[LockKey]()
    for state in connection_states:
        locks, is_open = [], False
        for line in state.splitlines():
            if match := OPEN_FILE_LINE.match(line):
                is_open = match[1] != NOT_OPEN
            elif match := LOCK_LINE.match(line):
                locks.append((match[1], is_open))
        numbers = Counter[str]()
        for description, is_open in sorted(locks, reverse=True):
            numbers[description] += 1
            copies[description, numbers[description]] += is_open
            listings[description, numbers[description]] += 1
    return Counter({key: count for key, count in copies.items() if 2 * listings[key] > len(connection_states)})


def read_lasting_locks() -> Mapping[LockKey, HeldLock]:
    """Return the locks that are held for more than a moment. Raises OSError if the client cannot be queried."""
    settings = read_settings()
    graph = Path(settings.mount_point, ".meta/graphs/active")
    state_files = [path / "private" for path in graph.iterdir() if path.name.startswith(f"{settings.volume}-client-")]

    copies: dict[LockKey, int] = {}
    for waited_s in polls(LASTING_S, SAMPLE_INTERVAL_S):
        sample = count_copies([state_file.read_text() for state_file in state_files])
        keys = sample.keys() & copies.keys() if waited_s else sample.keys()
        copies = {key: max(sample[key], copies.get(key, 0)) for key in keys}
        if not copies:
            break
    return {key: HeldLock(count, len(state_files)) for key, count in copies.items()}
