"""Build a release on a server and store the result locally, for delivery to all servers."""

import base64
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

from holdfast.common.event import Event
from holdfast.common.quoting import systemd_value
from holdfast.config.options.volumes import FIRST_ID
from holdfast.config.sources.recipe import Recipe, release_directories, split_release_name
from holdfast.core import agent
from holdfast.core.agent import HelperError
from holdfast.core.apply.send_archive import EventCallback, send_pieces
from holdfast.core.errors import RunError
from holdfast.core.plan.plan import redact_secrets
from holdfast.core.service.build import FOLDER
from holdfast.core.service.pieces import PIECE_NAME_PATTERN
from holdfast.core.service.requests import BUILD, BuildRequest
from holdfast.host.files import naming
from holdfast.ssh.connection import Wire, single_chunk
from holdfast.state.releases import Releases, SplitTree, Tree, is_piece, pack, pack_to_bytes, pieces_of, split_tree

# A build's outputs are checked before delivery, so that a compromised build server cannot use them to attack the
# other servers.
COMPROMISE_WARNING = "the build was discarded. Check that server for a compromise before you build there again"
# Progress messages are cut to this many characters.
_PROGRESS_LENGTH = 150


@dataclass(frozen=True, slots=True)
class BuildInputs:
    """The inputs of a release's build.

    - ``source``: the application's files.
    - ``secret_variables``: secret variables for the build commands, such as the password of a registry.
    - ``known_pieces``: the pieces of the application's earlier releases, which the server need not send back. A
      *piece* is a large file, or a bundle of small ones, that is sent separately; see `core/service/pieces.py`.
    - ``user_id``, ``rules``: the build's user ID (for an image, the first of a range), and its firewall rules.
    """

    release: str
    recipe: Recipe
    source: Tree
    secret_variables: Mapping[str, str]
    known_pieces: frozenset[str] = frozenset()
    user_id: int = FIRST_ID
    rules: str = ""


async def build(host: str, wire: Wire, job: BuildInputs, releases: Releases, report: EventCallback) -> None:
    """Run a build on ``host``, and save its outputs in the local store ``releases``.

    A build has two outputs: the release itself and its dependencies. Only those that the store lacks are requested.
    On failure, nothing is stored, and RunError is raised with the last lines of the build log.
    """
    release_digest, dependencies_digest = split_release_name(job.release)
    digests = {"release": release_digest, "dependencies": dependencies_digest}
    missing_outputs = [name for name, digest in digests.items() if digest in releases.missing_digests(job.release)]
    release_dir, dependencies_dir = release_directories(job.recipe.home, job.release)
    environment = "".join(f"{name}={systemd_value(text)}\n" for name, text in job.secret_variables.items())
    secret_names = {text: name for name, text in job.secret_variables.items() if text}
    with ExitStack() as stack:
        # Each file enters the store when it is closed, and ExitStack closes them in reverse order. The release is
        # opened first, so it appears in the store only after all of its pieces.
        files: dict[str, BinaryIO] = {}
        try:
            source_folder = f"{FOLDER}/sources/{Path(job.recipe.home).name}/next"
            source = job.source if "release" in missing_outputs else ()
            split_source = await _send_pieces(host, wire, source_folder, source, report)
            source_archive = pack_to_bytes(split_source.other_files)
            request = BuildRequest(
                home=job.recipe.home,
                packages=list(job.recipe.packages),
                install=list(job.recipe.install),
                inputs=dict(job.recipe.inputs),
                finish=list(job.recipe.finish),
                environment=dict(job.recipe.environment),
                on_server=job.recipe.on_server,
                secret_variables=environment,
                user_id=job.user_id,
                rules=job.rules,
                outputs=missing_outputs,
                release_dir=release_dir,
                dependencies_dir=dependencies_dir,
                known_pieces=sorted(job.known_pieces),
                source=source_folder,
                pieces=dict(split_source.names),
                size_bytes=len(source_archive),
            )
            async for event in agent.events(wire, BUILD, request, single_chunk(source_archive)):
                if event["event"] == "data":
                    # The name of an output or of a piece.
                    name: str = event["part"]
                    if name not in files:
                        may_be_piece = name not in digests.values() and _is_valid_piece_name(name, releases)
                        if name not in missing_outputs and not may_be_piece:
                            raise RunError(f"{host} sent {name!r}, which was not requested: {COMPROMISE_WARNING}")
                        files[name] = stack.enter_context(releases.open_new_archive(digests.get(name, name)))
                    files[name].write(base64.b64decode(event["data"]))
                elif event["event"] in ("note", "progress"):
                    text, is_progress = redact_secrets(event["text"], secret_names), event["event"] == "progress"
                    report(
                        Event(f"{host}: {text[:_PROGRESS_LENGTH] if is_progress else text}", is_progress=is_progress)
                    )
        except HelperError as error:
            raise RunError(f"{host}: {redact_secrets(str(error), secret_names)}\nnothing was changed") from None
        for archive_name, file in files.items():
            file.flush()
            path = Path(file.name)
            # Every piece listed in a release is later sent to its hosts, including the build server. A compromised
            # build server could thus obtain another application's files by listing their pieces. So allow only this
            # application's earlier pieces and those just received.
            allowed_pieces = (job.known_pieces | files.keys()) if archive_name == "release" else frozenset()
            is_valid = pieces_of(path) <= allowed_pieces if archive_name in digests else is_piece(archive_name, path)
            if not is_valid:
                raise RunError(f"{host} sent {archive_name} with invalid content: {COMPROMISE_WARNING}")


def _is_valid_piece_name(name: str, releases: Releases) -> bool:
    """Return whether a name is a valid piece name that would not overwrite a release in the store."""
    return bool(PIECE_NAME_PATTERN.fullmatch(name)) and (
        name not in releases.stored_digests() or is_piece(name, releases.archive_path(name))
    )


async def _send_pieces(host: str, wire: Wire, source_folder: str, source: Tree, report: EventCallback) -> SplitTree:
    """Send the pieces of a source to the build server; return them and the remaining files. Raises HelperError."""
    with TemporaryDirectory() as temp_folder:
        split_source, outgoing_file = split_tree(source, Path(temp_folder)), Path(temp_folder, "outgoing")

        def pack_piece(piece: str) -> Path:
            with naming(outgoing_file), outgoing_file.open("wb") as file:
                pack([split_source.pieces[piece]], file)
            return outgoing_file

        await send_pieces(host, wire, source_folder, split_source.pieces, pack_piece, report)
    return split_source
