"""Send an archive to a host, skipping the pieces that the host already has from an earlier archive.

A *piece* is a large file or a bundle of small files that is sent separately; see `core/service/pieces.py`.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Unpack

from holdfast.common.event import Event
from holdfast.core import agent
from holdfast.core.service.requests import UNPACK, UnpackRequest
from holdfast.ssh.connection import Wire
from holdfast.state.releases import RELEASES_KEPT

EventCallback = Callable[[Event], None]


async def send_pieces(
    host: str,
    wire: Wire,
    path: str,
    pieces: Iterable[str],
    piece_path: Callable[[str], Path],
    on_event: EventCallback,
) -> None:
    """Send the ``pieces`` that a host does not have yet. Raises HelperError, WireError.

    ``path`` is the directory on the host into which the archive will be unpacked; the host stores the pieces beside
    it. ``piece_path`` returns the local file of a piece.
    """
    if not (piece_names := sorted(pieces)):
        return
    answer = await agent.ask(wire, UNPACK, UnpackRequest(path=path, pieces=piece_names))
    missing_pieces = [piece for piece in piece_names if piece in answer["missing"]]
    sent_bytes = 0
    for number, piece in enumerate(missing_pieces, 1):
        file = piece_path(piece)
        await send_for_unpacking(wire, file, path=path, piece=piece)
        sent_bytes += file.stat().st_size
        message = (
            f"{host}: sent piece {number} of {len(missing_pieces)} of the release, {sent_bytes / 1e6:.0f} MB so far"
        )
        on_event(Event(message, is_progress=True))


async def send_for_unpacking(wire: Wire, file: Path, **request: Unpack[UnpackRequest]) -> None:
    """Send an archive to a host, which unpacks it. Raises HelperError, WireError.

    For the fields of ``request``, see `core/service/unpack.py`.
    """
    options: UnpackRequest = {"size_bytes": file.stat().st_size, "keep": RELEASES_KEPT}
    await agent.ask(wire, UNPACK, request | options, agent.read_in_pieces(file))
