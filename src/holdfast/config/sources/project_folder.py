"""The one reader of a project's folder, for releases, builds, `init` and `check`.

Whoever can add a file to the project is not trusted with the operator's computer. So a path counts only for what it
really leads to: a regular file inside the folder that belongs to the release.
"""

import os
import stat
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from holdfast.config.decoding import decode
from holdfast.config.errors import SourceError
from holdfast.config.sources.git_ignore import IgnoreRules
from holdfast.config.sources.tree import is_excluded

MAX_FILE_BYTES = 1024 * 1024
MAX_SOURCE_FILES = 200_000
MAX_SOURCE_BYTES = 4 * 1024**3
STATE_FOLDER = ".holdfast"
# Tools and macOS create these. They are ignored, so that running a linter does not change a release's digest.
IGNORED_NAMES = frozenset(
    {"__pycache__", ".git", ".venv", STATE_FOLDER, "node_modules", ".DS_Store"}
    | {".mypy_cache", ".ruff_cache", ".pytest_cache", ".hypothesis"}
)
LINK_MODE = stat.S_IFLNK | 0o777
_MAX_LISTED_PATHS = 10
# Private files and folders are identified by device and inode, so that no other name or link reaches them either.
FileIds = frozenset[tuple[int, int]]
# Each file as (relative name, path, mode).
SourceFiles = tuple[tuple[str, Path, int], ...]


def file_id(file_stat: os.stat_result) -> tuple[int, int]:
    """Return the entry of `FileIds` for a file or folder."""
    return file_stat.st_dev, file_stat.st_ino


def real_path(path: Path) -> Path:
    """Return a path with all links resolved. Unlike `Path.resolve`, this does not fail on a loop of links."""
    return Path(os.path.realpath(path))


def format_paths(paths: Sequence[str]) -> str:
    """Return the first few paths, for a message."""
    listed_paths = ", ".join(path if path.isprintable() else ascii(path) for path in paths[:_MAX_LISTED_PATHS])
    return listed_paths + (", and more" if len(paths) > _MAX_LISTED_PATHS else "")


def read_head(path: Path) -> str:
    """Return the first `MAX_FILE_BYTES` of a file that `ProjectFolder` has found; "" if it is unreadable."""
    with suppress(OSError), path.open("rb") as stream:
        return decode(stream.read(MAX_FILE_BYTES), errors="replace")
    return ""


def is_private(target: Path, private: FileIds) -> bool:
    """Return whether a real path is one of the private files, or lies in one of the private folders."""
    paths = (path for path in (target, *target.parents) if os.path.exists(path))  # noqa: PTH110 (never raises)
    return bool(private) and any(file_id(path.stat()) in private for path in paths)


@dataclass(frozen=True, slots=True)
class ProjectFolder:
    """A folder, and the rules for what belongs to its release.

    - ``private``: the cluster file, its key files and its state, which never belong to it.
    - ``exclude``: the patterns of the paths that are left out.
    - ``include``: the patterns of the paths that belong to it although git ignores them. With None, such paths are an
      error: the user has yet to decide about them.
    """

    root: Path
    private: FileIds = frozenset()
    exclude: tuple[str, ...] = ()
    include: tuple[str, ...] | None = ("*",)

    def resolve(self, path: Path | str) -> Path | None:
        """Return where ``path`` really leads, which need not exist; None if that is outside, private or left out."""
        root = real_path(self.root)
        with suppress(OSError, ValueError):
            target = real_path(root / path)
            if not target.is_relative_to(root):
                return None
            name = target.relative_to(root)
            if is_private(target, self.private) or any(map(self._is_left_out, map(str, (name, *name.parents[:-1])))):
                return None
            return target
        return None

    def find_file(self, path: Path | str) -> Path | None:
        """Return the real path of a regular file of the release; None for anything else. Raises SourceError."""
        target = self.resolve(path)
        if not target or not os.path.isfile(target):  # noqa: PTH113 (Path.is_file raises PermissionError)
            return None
        root = real_path(self.root)
        name = target.relative_to(root).as_posix()
        if self._is_included(name):
            return target
        if IgnoreRules.above(root).ignores_file(root, name):
            return None
        if target.stat().st_nlink > 1:
            self._refuse_hard_links(self._list_entries())
        return target

    def read(self, path: Path | str) -> str:
        """Return the beginning of a file as text; "" unless `find_file` finds it and it is readable."""
        target = self.find_file(path)
        return read_head(target) if target else ""

    def list_files(self) -> SourceFiles:
        """Return the files of the release, sorted.

        The mode is 0o755 or 0o644, and `LINK_MODE` for symbolic links, which are not followed. Raises OSError, and
        SourceError for a special file, a link that leaves the folder, or too many or too large files.
        """
        if is_private(real_path(self.root), self.private):
            raise SourceError(f"is part of the cluster's state in {STATE_FOLDER}", "name the application's folder")
        if self.include is None and (ignored_paths := self.list_ignored_paths()):
            hint = "name those that the site needs under `include`; with `include: []`, all stay on this computer"
            raise SourceError(f"contains files that git ignores: {format_paths(ignored_paths)}", hint)
        entries = self._list_entries()
        self._refuse_hard_links(entries)
        size_bytes = sum(entry.stat(follow_symlinks=False).st_size for entry in entries.values())
        if size_bytes > MAX_SOURCE_BYTES:
            message = f"holds {size_bytes / 1024**3:.1f} GiB; at most {MAX_SOURCE_BYTES // 1024**3} GiB are allowed"
            raise SourceError(message, "move data files and build output out of it")
        return tuple(
            (name, Path(entry), self._normalize_mode(name, entry)) for name, entry in sorted(entries.items())
        )

    def list_ignored_paths(self) -> list[str]:
        """Return the files and folders that git ignores, and that nothing else leaves out. Raises OSError."""
        return sorted({ignored_as for _, _, ignored_as in islice(self._walk(), MAX_SOURCE_FILES)} - {""})

    def is_portable_link(self, link: Path) -> bool:
        """Return whether a link stays inside the folder, both here and wherever the folder is unpacked."""
        text, name = link.readlink(), link.relative_to(self.root)
        stays_by_name = not text.is_absolute() and Path(os.path.normpath(name.parent / text)).parts[:1] != ("..",)
        return stays_by_name and real_path(link).is_relative_to(real_path(self.root))

    def _list_entries(self) -> dict[str, os.DirEntry[str]]:
        members = (
            (name, entry) for name, entry, ignored_as in self._walk() if not ignored_as or self._is_included(name)
        )
        entries = dict(islice(members, MAX_SOURCE_FILES + 1))
        if len(entries) > MAX_SOURCE_FILES:
            hint = "name a directory that contains only the application"
            raise SourceError(f"holds more than {MAX_SOURCE_FILES} files", hint)
        return entries

    def _refuse_hard_links(self, entries: Mapping[str, os.DirEntry[str]]) -> None:
        """Raise SourceError if a file also has a name outside the release, unless ``include`` names it."""
        stats = {name: entry.stat() for name, entry in entries.items() if entry.is_file(follow_symlinks=False)}
        name_counts = Counter(map(file_id, stats.values()))
        shared_names = (name for name, found in stats.items() if found.st_nlink > name_counts[file_id(found)])
        if names := sorted(name for name in shared_names if not self._is_included(name)):
            hint = "replace them with copies, or name them under `include` if they are meant to be released"
            raise SourceError(f"contains hard links to files outside the release: {format_paths(names)}", hint)

    def _walk(self) -> Iterator[tuple[str, os.DirEntry[str], str]]:
        """Yield the name and entry of each file or link, and the path by which git ignores it, or "".

        An ignored folder is yielded in place of its files if none of them can be included.
        """
        root = real_path(self.root)
        pending = [("", IgnoreRules.above(root), "")]
        while pending:
            prefix, outer_rules, folder_ignored_as = pending.pop()
            rules = outer_rules if folder_ignored_as else outer_rules.inside(root / prefix)
            with os.scandir(self.root / prefix) as scan:
                entries = list(scan)
            for entry in entries:
                name = prefix + entry.name
                if self._is_left_out(name) or file_id(entry.stat(follow_symlinks=False)) in self.private:
                    continue
                is_folder = entry.is_dir(follow_symlinks=False)
                ignored_as = folder_ignored_as or (name if rules.ignores(f"{root}/{name}", is_folder) else "")
                if is_folder and (not ignored_as or self.include):
                    pending.append((f"{name}/", rules, ignored_as))
                else:
                    yield name, entry, ignored_as

    def _is_left_out(self, name: str) -> bool:
        return name.rpartition("/")[2] in IGNORED_NAMES or name.endswith(".pyc") or is_excluded(name, self.exclude)

    def _is_included(self, name: str) -> bool:
        return is_excluded(name, self.include or ())

    def _normalize_mode(self, name: str, entry: os.DirEntry[str]) -> int:
        if entry.is_symlink():
            if not self.is_portable_link(Path(entry)):
                hint = "copy what it points to into the directory"
                raise SourceError(f"contains a symbolic link that points outside it: {name}", hint)
            return LINK_MODE
        if not entry.is_file():
            raise SourceError(f"contains something that is not a regular file: {name}", "remove it")
        return 0o755 if entry.stat().st_mode & stat.S_IXUSR else 0o644
