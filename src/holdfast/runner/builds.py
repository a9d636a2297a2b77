"""Having a server build a release; what comes of it is kept here, from where every server gets it."""

import base64
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

from holdfast.model.event import Event
from holdfast.model.quoting import systemd_value
from holdfast.model.recipe import Recipe, contents, places
from holdfast.runner import agent
from holdfast.runner.agent import AskError
from holdfast.runner.errors import RunError
from holdfast.runner.onhost.build import FOLDER
from holdfast.runner.onhost.pieces import PIECE
from holdfast.runner.plan import redacted
from holdfast.runner.releases import Releases, Split, Tree, is_piece, pack, packed, pieces_of, split
from holdfast.runner.send_archive import Tell, send_pieces
from holdfast.wire.base import Wire, once

# What a server sends goes to all others: one that was taken over is not to reach them that way.
DISTRUST = "the build was discarded. Check that server for a compromise before you build there again"


@dataclass(frozen=True, slots=True)
class Build:
    """What it takes to make a release.

    ``source``: the files of the application. ``given``: variables for the commands that nobody else may
    see, such as the password of a registry. ``shared``: the pieces of its earlier releases, which need not be sent.
    """

    release: str
    recipe: Recipe
    source: Tree
    given: Mapping[str, str]
    shared: frozenset[str] = frozenset()


async def build(host: str, wire: Wire, what: Build, releases: Releases, tell: Tell) -> None:
    """Make what is missing of a release. Raises RunError with the last words of what failed; nothing is kept then."""
    own, needed = contents(what.release)
    digests = {"release": own, "dependencies": needed}
    wanted = [name for name, digest in digests.items() if digest in releases.missing(what.release)]
    wishes = {"wanted": wanted, "there": sorted(what.shared)}
    folders = dict(zip(("own", "needed"), places(what.recipe.home, what.release), strict=True))
    given = "".join(f"{name}={systemd_value(text)}\n" for name, text in what.given.items())
    hidden = {text: name for name, text in what.given.items()}
    request = asdict(what.recipe) | folders | wishes | {"given": given}
    with ExitStack() as stack:
        # What comes first is put in place last: a release is there when all that it names is.
        files: dict[str, BinaryIO] = {}
        try:
            place = f"{FOLDER}/sources/{Path(what.recipe.home).name}/next"
            parts = await _send_pieces(host, wire, place, what.source if "release" in wanted else (), tell)
            rest = packed(parts.rest)
            request |= {"source": place, "pieces": parts.names, "size_bytes": len(rest)}
            async for event in agent.events(wire, "build", request, once(rest)):
                if event["event"] == "data":
                    part: str = event["part"]
                    if part not in files:
                        if part not in wanted and (part in digests.values() or not _may_be_piece(part, releases)):
                            raise RunError(f"{host} sent {part!r}, which was not requested: {DISTRUST}")
                        files[part] = stack.enter_context(releases.receiving(digests.get(part, part)))
                    files[part].write(base64.b64decode(event["data"]))
                elif event["event"] in ("note", "progress"):
                    text, waiting = redacted(event["text"], hidden), event["event"] == "progress"
                    tell(Event(f"{host}: {text[:150] if waiting else text}", waiting=waiting))
        except AskError as error:
            raise RunError(f"{host}: {redacted(str(error), hidden)}\nnothing was changed") from None
        for part, file in files.items():
            file.flush()
            path = Path(file.name)
            # Whatever a release names is sent to its hosts, this one among them: so nothing of another application.
            allowed = what.shared | files.keys() if part == "release" else frozenset()
            if not (pieces_of(path) <= allowed if part in digests else is_piece(part, path)):
                raise RunError(f"{host} sent {part} with invalid content: {DISTRUST}")


def _may_be_piece(name: str, releases: Releases) -> bool:
    """Return whether a name is that of a piece, which would take the place of no release in the store."""
    return bool(PIECE.fullmatch(name)) and (name not in releases.there() or is_piece(name, releases.packed(name)))


async def _send_pieces(host: str, wire: Wire, place: str, source: Tree, tell: Tell) -> Split:
    """Bring the pieces of a source to the server that builds it, and return its parts. Raises AskError."""
    with TemporaryDirectory() as name:
        parts, outgoing = split(source, Path(name)), Path(name, "outgoing")

        def packed_piece(piece: str) -> Path:
            with outgoing.open("wb") as file:
                pack([parts.pieces[piece]], file)
            return outgoing

        await send_pieces(host, wire, place, parts.pieces, packed_piece, tell)
    return parts
