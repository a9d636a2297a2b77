"""The one reader of the paths that a cluster file names, and of the files that lie beside it.

The operator chooses a name, but whoever can change the project can put a link in its place, or in the place of one of
its folders. So a link of a project must lead to another file of that project. Other links are the operator's own.
"""

import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.common.errors import UsageError
from holdfast.config.decoding import ENCODING_HINT, decode
from holdfast.config.errors import SourceError, describe_os_error
from holdfast.config.options.parameters import suggest_spelling
from holdfast.config.sources.git_ignore import IgnoreRules
from holdfast.config.sources.project_folder import MAX_FILE_BYTES, STATE_FOLDER, file_id, real_path
from holdfast.state.git import GitError, find_work_trees, fold_name, is_work_tree

CLUSTER_FILE = "cluster.yaml"
_RESERVED_NAMES = frozenset({STATE_FOLDER, ".git"})
# The limit of Linux.
_MAX_LINKS = 40
_LINK_HINT = "if you made this link, write the path that it leads to instead"


def locate(folder: Path, name: Path | str) -> Path:
    """Return the real path of a name in a cluster file in ``folder``. It need not exist. Raises SourceError."""
    folder = real_path(folder)
    try:
        target, links = _follow(folder / name)
        if target.is_char_device() or target.is_block_device() or target.is_fifo():
            raise SourceError("is a device or pipe, not a file", "name the file itself")
        for link in links:
            # Where the state folder may lead is decided in `state/origin.py`.
            project = _find_project(link, folder) if link != folder / STATE_FOLDER else None
            if project and (fault := _describe_escape(project, target) or _describe_ignored(project, link, target)):
                raise SourceError(f"leads {fault} through the link {str(link.relative_to(project))!r}", _LINK_HINT)
    except (OSError, ValueError, GitError) as error:
        raise SourceError(f"cannot be read: {describe_os_error(error)}") from error
    return target


def locate_folder(folder: Path, name: str) -> Path:
    """Return the real path of a directory that a cluster file in ``folder`` names. Raises SourceError."""
    path = locate(folder, name)
    mode = _read_mode(path, folder / name)
    if stat.S_ISREG(mode):
        raise SourceError("is a file, not a directory", "name the directory that it is in")
    if not stat.S_ISDIR(mode):
        raise SourceError("is neither a file nor a directory")
    return path


def locate_file(folder: Path, name: Path | str) -> Path:
    """Return the real path of a regular file that a cluster file in ``folder`` names. Raises SourceError."""
    path = locate(folder, name)
    mode = _read_mode(path, folder / name)
    if not stat.S_ISREG(mode):
        kind = "a directory" if stat.S_ISDIR(mode) else "a socket"
        raise SourceError(f"is {kind}, not a file", "name the file itself")
    link_count = path.stat().st_nlink
    project = _find_project(path, real_path(folder)) if link_count > 1 else None
    if project and sum(1 for _ in _find_names(project, file_id(path.stat()))) < link_count:
        hint = "replace it with a copy, or write the other file's path instead"
        raise SourceError("is a hard link to a file outside the project", hint)
    return path


def read_named_file(folder: Path, name: Path | str) -> str:
    """Return the text of a small file that a cluster file in ``folder`` names. Raises SourceError."""
    return read_small_text(locate_file(folder, name))


def read_small_text(path: Path) -> str:
    """Return `read_small_file` as text. Only `check` and plans refuse an unknown encoding, so that repairs work."""
    return decode(read_small_file(path), "replace")


def read_exact_text(folder: Path, name: str) -> str:
    """Like `read_named_file`, but raise SourceError for an unknown encoding, which would alter a password."""
    try:
        return decode(read_small_file(locate_file(folder, name)))
    except UnicodeDecodeError:
        raise SourceError("is not UTF-8 text", ENCODING_HINT) from None


def read_small_file(path: Path) -> bytes:
    """Return the content of a regular file that a reader has found. Raises SourceError beyond `MAX_FILE_BYTES`."""
    try:
        if (size_bytes := path.stat().st_size) > MAX_FILE_BYTES:
            raise SourceError(f"has {size_bytes} bytes; at most {MAX_FILE_BYTES} are allowed")
        return path.read_bytes()
    except OSError as error:
        raise SourceError(f"cannot be read: {describe_os_error(error)}") from error


def locate_login_key(folder: Path, name: str) -> Path:
    """Return the path to give to SSH for ``ssh.key``. It need not exist. Raises SourceError."""
    path = real_path(folder) / Path(name).expanduser()
    # SSH also opens the public key and the certificate beside the name, so the name is not resolved.
    for suffix in ("", ".pub", "-cert.pub"):
        locate(folder, f"{path}{suffix}")
    return path


def refuse_stray_link(folder: Path, name: str) -> None:
    """Raise UsageError if a file that Holdfast itself names in a cluster file's folder is not the project's own."""
    try:
        if locate(folder, name).is_file():
            locate_file(folder, name)
    except SourceError as error:
        raise UsageError(f"{folder / name} {error.message}: replace it with a copy") from None


def refuse_committed_link(path: Path) -> None:
    """Raise UsageError if a path on the command line leaves a repository through a link that git tracks.

    Other links are allowed here, because people link large files such as dumps into the folder that they work in.
    """
    # The command itself reports a path that cannot be followed.
    with suppress(SourceError, OSError, ValueError):
        target, links = _follow(path.absolute())
        for link in links:
            tree = next(find_work_trees(link.parent), None)
            fault = _describe_escape(tree.top, target) if tree and not _is_operators(tree.top) else ""
            if tree and fault and tree.list_tracked(link):
                raise UsageError(f"{path} leads {fault} through the link {str(link)!r} in git; {_LINK_HINT}")


def _follow(path: Path) -> tuple[Path, list[Path]]:
    """Return where an absolute path really leads, and every link on the way. Raises SourceError for a loop."""
    target, links, remaining_parts = Path(), list[Path](), list(reversed(path.parts))
    while remaining_parts:
        part = remaining_parts.pop()
        target = target.parent if part == ".." else target / ("/" if part == "//" else part)
        if target.is_symlink():
            if len(links) == _MAX_LINKS:
                raise SourceError("cannot be read: too many levels of symbolic links")
            links.append(target)
            remaining_parts += reversed(target.readlink().parts)
            target = target.parent
    return target, links


def _find_project(path: Path, folder: Path) -> Path | None:
    """Return the top of the project in which a path lies; None if it lies among the operator's own files.

    Beside the cluster file's folder there may be other projects: the repository around it, the repository of an
    application, or the folder that a lab's copy was made from.
    """
    if any(parent.exists() and parent.samefile(folder) for parent in path.parents):
        return folder
    parents = (parent for parent in path.parents if not _is_operators(parent))
    return next((parent for parent in parents if _is_project(parent)), None)


def _is_project(folder: Path) -> bool:
    return is_work_tree(folder) or any((folder / name).exists() for name in (CLUSTER_FILE, STATE_FOLDER))


def _is_operators(folder: Path) -> bool:
    """Return whether a folder is no project even if it is kept in git, as many keep their home folder or /etc."""
    return real_path(Path.home()).is_relative_to(folder) or folder == Path("/etc")


def _describe_escape(project: Path, target: Path) -> str:
    if not target.is_relative_to(project):
        return f"out of {project}"
    reserved_names = _RESERVED_NAMES.intersection(map(fold_name, target.relative_to(project).parts))
    if target.is_relative_to(real_path(project / STATE_FOLDER)):
        reserved_names |= {STATE_FOLDER}
    return f"into {min(reserved_names)}" if reserved_names else ""


def _describe_ignored(project: Path, link: Path, target: Path) -> str:
    """Describe a link of the project to what git ignores: those files are the operator's, such as keys."""
    if target == project:
        return ""
    rules = IgnoreRules.above(project)
    is_committed = any(tree.list_tracked(link) for tree in find_work_trees(link.parent))
    if rules.ignores_file(project, target.relative_to(project).as_posix()):
        is_operators = not is_committed and rules.ignores_file(project, link.relative_to(project).as_posix())
        return "" if is_operators else "to something that git ignores"
    # The commit that brings a link can also take its target out of .gitignore.
    if is_committed and target.exists() and not any(tree.list_tracked(target) for tree in find_work_trees(target)):
        return "to something that git does not track"
    return ""


def _find_names(folder: Path, wanted_id: tuple[int, int]) -> Iterator[Path]:
    """Yield the names that a file has in a project."""
    with suppress(OSError):
        for path in folder.iterdir():
            path_stat = path.lstat()
            if stat.S_ISDIR(path_stat.st_mode) and fold_name(path.name) not in _RESERVED_NAMES:
                yield from _find_names(path, wanted_id)
            elif file_id(path_stat) == wanted_id:
                yield path


def _read_mode(path: Path, written_path: Path) -> int:
    try:
        return path.stat().st_mode
    except FileNotFoundError:
        raise SourceError("does not exist", _missing_path_hint(written_path)) from None
    except (OSError, ValueError) as error:
        raise SourceError(f"cannot be read: {describe_os_error(error)}") from error


def _missing_path_hint(path: Path) -> str:
    if path.is_symlink():
        return "it is a broken symbolic link"
    if "~" in path.parts:
        return "write the full path: only a shell expands ~"
    names = [entry.name for entry in path.parent.iterdir()] if path.parent.is_dir() else []
    return suggest_spelling(path.name, names) or "the path is relative to the cluster file"
