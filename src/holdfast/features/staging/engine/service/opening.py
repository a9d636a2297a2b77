"""Open and shut a staging copy's fence. The kernel ends an opening, so nothing here has to outlive it."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.features.staging.engine.openings import (
    LONGEST_UPDATE_S,
    NFT,
    OPEN_REQUEST,
    OPENING_SET,
    SHUT_REQUEST,
)
from holdfast.host import commands
from holdfast.host.waiting import FOREVER

NFT_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class OpeningRules:
    """The nftables table of one opening, and the file that defines it. The methods raise HostError."""

    table: str
    file: Path

    def open_for(self, duration_s: int) -> None:
        """Open the fence from now on for this time, in place of any earlier time."""
        # To nft, a timeout of 0 means for ever.
        elements = ", ".join(f"{family} timeout {max(duration_s, 1)}s" for family in ("ipv4", "ipv6"))
        self._load(f"add element inet {self.table} {OPENING_SET} {{ {elements} }}")

    def shut(self) -> None:
        """End the opening, if there is one."""
        self._load("")

    def _load(self, addition: str) -> None:
        commands.output((NFT, "--file", "-"), NFT_TIMEOUT_S, stdin_data=f'include "{self.file}"\n{addition}\n')


def run_updater(opening: OpeningRules, argv: Sequence[str]) -> int:
    """Run the updater, print its output, and return its exit code. Raises HostError, OSError.

    The opening lasts only from the updater's request to its next. Plugins do their own work while WordPress starts
    and ends, and must not get through then.
    """
    opening.shut()
    try:
        # The opening has a time limit, and the updater must not be killed between two files.
        with commands.spawn(argv, FOREVER, stdin=commands.PIPE, stderr=commands.STDOUT) as updater:
            assert updater.stdin
            for line in commands.follow_output(updater, silence_s=LONGEST_UPDATE_S):
                if line == OPEN_REQUEST:
                    opening.open_for(LONGEST_UPDATE_S)
                elif line == SHUT_REQUEST:
                    opening.shut()
                else:
                    print(line, flush=True)
                    continue
                updater.stdin.write(b"done\n")
                updater.stdin.flush()
            return updater.wait()
    finally:
        opening.shut()
