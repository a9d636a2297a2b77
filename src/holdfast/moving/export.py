"""An application's data on its way out: what the engines' own tools print on the servers, compressed there."""

import base64
import gzip
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from holdfast.host import files
from holdfast.model.dump import Contents, Dumps
from holdfast.moving.source import InputFile
from holdfast.moving.uploads import UploadFolder
from holdfast.wire.base import Wire, once

DUMP_FILE, FILES_FILE = "database.sql.gz", "files.tar.gz"
# A wire carries lines. Uploads are mostly compressed already, and the servers have visitors to serve.
_SEND = 'set -o pipefail; "$@" | nice gzip --fast | base64 --wrap=65536'
# As the application itself. A shared folder is a link, which only "/." follows. 1: a file changed meanwhile.
_PACK = """cd "$STATE_DIRECTORY" || exit 2
export LC_ALL=C
tar -cf - --hard-dereference --warning=no-file-changed --exclude=.released --exclude='.import-*' -- "$@" || [ $? = 1 ]
"""


def pack_command(place: UploadFolder, folders: Sequence[str]) -> tuple[str, ...]:
    """Return the command that prints a tar archive of an application's folders, each under its own path."""
    return place.command(("sh", "-c", _PACK, "export", *(f"{each}/." for each in folders)))


def make_portable(dumps: Dumps, path: Path) -> Contents:
    """Turn a downloaded dump into the export, and return what it has. Raises DumpError if unsafe or truncated."""
    if rewritten := dumps.portable(InputFile(path).pieces()):
        with files.replacing(path) as file, gzip.open(file, "wb", compresslevel=1) as packed:
            packed.writelines(rewritten)
    return dumps.read(InputFile(path).pieces())


async def compressed(wire: Wire, command: Sequence[str]) -> AsyncIterator[bytes]:
    """Yield what a command prints, as gzip. Raises WireError when it fails."""
    async for line in wire.lines(("bash", "-c", _SEND, "export", *command), once(b"")):
        yield base64.b64decode(line)
