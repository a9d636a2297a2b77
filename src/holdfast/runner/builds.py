"""Build a release on a server and store the result locally, for delivery to all servers."""

import base64
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

from holdfast.model.event import Event
from holdfast.model.quoting import systemd_value
from holdfast.model.recipe import Recipe, release_directories, split_release_name
from holdfast.runner import agent
from holdfast.runner.agent import HelperError
from holdfast.runner.errors import RunError
from holdfast.runner.onhost.build import FOLDER
from holdfast.runner.onhost.pieces import PIECE_NAME_PATTERN
from holdfast.runner.plan import redact_secrets
from holdfast.runner.releases import Releases, SplitTree, Tree, is_piece, pack, pack_to_bytes, pieces_of, split_tree
from holdfast.runner.send_archive import EventCallback, send_pieces
from holdfast.wire.base import Wire, single_chunk

# A build's output goes to all other servers, so a compromised server must not be able to reach them through it.
COMPROMISE_WARNING = "the build was discarded. Check that server for a compromise before you build there again"


@dataclass(frozen=True, slots=True)
class Build:
    """The inputs of a release's build.

    ``source``: the application's files. ``secret_variables``: secret variables for the build commands, such as the
    password of a registry. ``known_pieces``: the pieces of the application's earlier releases, which the server need
    not send back.
    """

    release: str
    recipe: Recipe
    source: Tree
    secret_variables: Mapping[str, str]
    known_pieces: frozenset[str] = frozenset()


async def build(host: str, wire: Wire, job: Build, releases: Releases, report: EventCallback) -> None:
    """Build the missing parts of a release. On failure, store nothing and raise RunError with the last output."""
    release_digest, dependencies_digest = split_release_name(job.release)
    digests = {"release": release_digest, "dependencies": dependencies_digest}
    missing = [name for name, digest in digests.items() if digest in releases.missing(job.release)]
    selection = {"wanted": missing, "there": sorted(job.known_pieces)}
    folders = dict(zip(("own", "needed"), release_directories(job.recipe.home, job.release), strict=True))
    environment = "".join(f"{name}={systemd_value(text)}\n" for name, text in job.secret_variables.items())
    hidden = {text: name for name, text in job.secret_variables.items()}
    request = asdict(job.recipe) | folders | selection | {"given": environment}
    with ExitStack() as stack:
        # The file opened first is stored last, so a release exists only once all contents that it names do.
        files: dict[str, BinaryIO] = {}
        try:
            source_folder = f"{FOLDER}/sources/{Path(job.recipe.home).name}/next"
            parts = await _send_pieces(host, wire, source_folder, job.source if "release" in missing else (), report)
            rest = pack_to_bytes(parts.rest)
            request |= {"source": source_folder, "pieces": parts.names, "size_bytes": len(rest)}
            async for event in agent.events(wire, "build", request, single_chunk(rest)):
                if event["event"] == "data":
                    part: str = event["part"]
                    if part not in files:
                        if part not in missing and (
                            part in digests.values() or not _is_valid_piece_name(part, releases)
                        ):
                            raise RunError(f"{host} sent {part!r}, which was not requested: {COMPROMISE_WARNING}")
                        files[part] = stack.enter_context(releases.open_new_archive(digests.get(part, part)))
                    files[part].write(base64.b64decode(event["data"]))
                elif event["event"] in ("note", "progress"):
                    text, waiting = redact_secrets(event["text"], hidden), event["event"] == "progress"
                    report(Event(f"{host}: {text[:150] if waiting else text}", waiting=waiting))
        except HelperError as error:
            raise RunError(f"{host}: {redact_secrets(str(error), hidden)}\nnothing was changed") from None
        for part, file in files.items():
            file.flush()
            path = Path(file.name)
            # Every piece that a release names is sent to its hosts, including this one: allow no other application's.
            allowed = job.known_pieces | files.keys() if part == "release" else frozenset()
            is_valid = pieces_of(path) <= allowed if part in digests else is_piece(part, path)
            if not is_valid:
                raise RunError(f"{host} sent {part} with invalid content: {COMPROMISE_WARNING}")


def _is_valid_piece_name(name: str, releases: Releases) -> bool:
    """Return whether a name is a valid piece name that would not overwrite a release in the store."""
    return bool(PIECE_NAME_PATTERN.fullmatch(name)) and (
        name not in releases.stored_digests() or is_piece(name, releases.archive_path(name))
    )


async def _send_pieces(host: str, wire: Wire, source_folder: str, source: Tree, report: EventCallback) -> SplitTree:
    """Split a source, send its pieces to the build server, and return the split. Raises HelperError."""
    with TemporaryDirectory() as temp_folder:
        parts, outgoing = split_tree(source, Path(temp_folder)), Path(temp_folder, "outgoing")

        def packed_piece(piece: str) -> Path:
            with outgoing.open("wb") as file:
                pack([parts.pieces[piece]], file)
            return outgoing

        await send_pieces(host, wire, source_folder, parts.pieces, packed_piece, report)
    return parts
