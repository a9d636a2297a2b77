"""Sending an archive to a host: of its pieces only those that are not there from an earlier one."""

from collections.abc import Callable, Iterable
from pathlib import Path

from holdfast.model.event import Event
from holdfast.runner import agent
from holdfast.runner.releases import RELEASES_KEPT
from holdfast.wire.base import Wire

Tell = Callable[[Event], None]


async def send_pieces(
    host: str, wire: Wire, path: str, pieces: Iterable[str], packed: Callable[[str], Path], tell: Tell
) -> None:
    """Send the pieces that a host lacks beside the directory ``path``; ``packed`` returns the file with one.

    Raises AskError, WireError.
    """
    asked = sorted(pieces)
    missing = (await agent.ask(wire, "unpack", {"path": path, "pieces": asked}))["missing"] if asked else ()
    wanted, sent_bytes = [piece for piece in asked if piece in missing], 0
    for number, piece in enumerate(wanted, 1):
        file = packed(piece)
        await send(wire, file, path=path, piece=piece)
        sent_bytes += file.stat().st_size
        words = f"{host}: part {number} of {len(wanted)} of the release is there, {sent_bytes / 1e6:.0f} MB so far"
        tell(Event(words, waiting=True))


async def send(wire: Wire, file: Path, **request: str) -> None:
    """Have a host unpack a file; see `onhost.unpack.answer`. Raises AskError, WireError."""
    numbers = {"size_bytes": file.stat().st_size, "keep": RELEASES_KEPT}
    await agent.ask(wire, "unpack", request | numbers, agent.from_file(file))
