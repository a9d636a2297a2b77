"""Export an application's data: the output of the engines' own tools, compressed on the servers."""

import gzip
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from holdfast.core.contract.hooks.dumps import DumpContents, Dumps
from holdfast.core.contract.programs import module_source
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.uploads import UploadFolder
from holdfast.host import files, sqlite_copies
from holdfast.ssh.connection import Wire, single_chunk

DUMP_FILE, FILES_FILE = "database.sql.gz", "files.tar.gz"
# gzip uses its fastest level, because most uploads are compressed already. It runs with low priority, so that it does
# not slow down the site.
_SEND_SCRIPT = 'set -o pipefail; "$@" | nice gzip --fast'
# This script runs as the application. Arguments: the source of `sqlite_copies`, FOLDER… -- TAR_ARGUMENT…
# The SQLite databases in these folders are packed from consistent copies, and their live files are left out.
# tar's exit code 1 is accepted: it means only that a file changed while it was read.
_PACK_SCRIPT = f"""cd "$STATE_DIRECTORY" && scratch=$(mktemp -d -p /var/tmp) || exit 2
trap 'rm -rf "$scratch"' EXIT
export LC_ALL=C PATH=/usr/bin:/bin
folders=() copies=() live_files=()
until [ "$1" = -- ]; do folders+=("$1"); shift; done; shift
python3 -Xutf8 -IS -c "$0" copy "$scratch/copies" "${{folders[@]}}" > "$scratch/list" || exit 2
while IFS= read -rd '' path; do
    copies+=(--directory="$scratch/copies" --add-file="${{path#/}}")
    live_files+=(--exclude="${{path#/}}"{{,{",".join(sqlite_copies.SIDE_FILE_SUFFIXES)}}})
done < "$scratch/list"
tar -cf - --hard-dereference --warning=no-file-changed --no-unquote --exclude=.released --exclude='.import-*' \\
    "${{copies[@]}}" --anchored --no-wildcards "${{live_files[@]}}" --directory="$PWD" "$@" || [ $? = 1 ]
"""
# Arguments: FOLDER SHARED_PATH COMMAND… After an interrupted apply, the application may still use its own folder.
_IF_SHARED_SCRIPT = """[ "$STATE_DIRECTORY/$0" -ef "$1" ] || { echo "$0 is not shared yet" >&2; exit 2; }
shift; exec "$@"
"""


def pack_command(folders: Sequence[UploadFolder], reads_local_copy: bool = False) -> tuple[str, ...]:
    """Return the command that prints a tar archive of an application's folders on one host, each under its own path.

    The files of a volume have the path and the owners that they have in the container. With ``reads_local_copy``,
    shared folders are read from the host's own disk, and the command fails unless that copy stays up to date.
    """
    arguments, conditions, check_argv = list[str](), list[str](), tuple[str, ...]()
    for folder in folders:
        directory = folder.directory
        if reads_local_copy and folder.local_copy:
            directory, check_argv = folder.local_copy.path, folder.local_copy.freshness_check
            if not folder.directory:
                conditions += ("sh", "-c", _IF_SHARED_SCRIPT, folder.folder, folder.local_copy.shared_path)
        if directory:
            host_path, archive_path = directory.removeprefix("/"), folder.folder.removeprefix("/")
            arguments += ("--directory=/", f"--transform=s,^{host_path}/,{archive_path}/,S", f"{host_path}/.")
        else:
            # These folders come before any change of directory. With FOLDER/. tar follows the link to a shared one.
            arguments.insert(0, f"--add-file={folder.folder}/.")
    # Only a container's volume has a `directory`.
    if any(folder.directory for folder in folders):
        arguments.append("--numeric-owner")
    # Opening a shared database that another host uses could damage it.
    local_paths = (f"{folder.directory or folder.folder}/." for folder in folders if not folder.is_shared)
    program = module_source(sqlite_copies.__name__)
    pack_argv = ("bash", "-c", _PACK_SCRIPT, program, *local_paths, "--", *arguments)
    return (*check_argv, *folders[0].wrap_command((*conditions, *pack_argv)))


def make_portable(dumps: Dumps, path: Path) -> DumpContents:
    """Rewrite a downloaded dump in place so that it is plain SQL, and return a summary of its contents.

    Commands that only the engine's command-line client understands are removed.
    Raises DumpError if the dump is unsafe or truncated.
    """
    if rewritten := dumps.make_portable(InputFile(path).pieces()):
        with files.replacing(path) as file, gzip.open(file, "wb", compresslevel=1) as gzip_file:
            gzip_file.writelines(rewritten)
    return dumps.read(InputFile(path).pieces())


def stream_compressed(wire: Wire, command: Sequence[str]) -> AsyncIterator[bytes]:
    """Yield a command's stdout, compressed with gzip. Raises WireError if the command fails."""
    return wire.pipe(("bash", "-c", _SEND_SCRIPT, "export", *command), single_chunk(b""))
