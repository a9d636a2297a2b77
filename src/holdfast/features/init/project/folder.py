"""A read-only view of a project's folder, and the plan for running the project on a cluster."""

import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holdfast.common.errors import KnownError
from holdfast.config.errors import SourceError
from holdfast.config.sources.git_ignore import IgnoreRules
from holdfast.config.sources.project_folder import IGNORED_NAMES, MAX_SOURCE_FILES, ProjectFolder, format_paths
from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.compose.layer import Options

# These files are excluded from every release, because they hold a developer's passwords and data.
PRIVATE_PATTERNS = (".env*", "*.sqlite", "*.sqlite3*")
# SQLite keeps the newest rows of a database in files whose names have these suffixes.
_SQLITE_SUFFIXES = ("", "-wal", "-shm", "-journal")
# A PHP site runs the code in its folder, though git often ignores what others wrote. Scripts are never sent as text.
_WORDPRESS_CODE = tuple(f"/wp-content/{name}" for name in ("languages", "mu-plugins", "plugins", "themes"))
_PHP_CODE = ("*.php", "vendor", "/wp-admin", "/wp-includes", *_WORDPRESS_CODE)
# Folders with third-party code, tests, documentation or build output. They do not show how the project runs.
_IRRELEVANT_FOLDER = re.compile(r"(.*/)?(vendor|tests?|__tests__|e2e|docs?|examples?|dist|build|\.[^/]+)/")
_SQLITE_HEADER = "SQLite format 3\0"
# GlusterFS needs this long to write a small file (docs/measured.md).
SHARED_FILE_WRITE_MS = 13


@dataclass(frozen=True, slots=True)
class Project:
    """A project's folder.

    - ``names``: the relative paths of its regular files, shallowest first, without those of development tools.
    - ``local_paths``: its virtual environments, and the links that lead out of it. They work on this computer only.
    """

    folder: Path
    names: tuple[str, ...]
    local_paths: tuple[str, ...]

    def read(self, name: str) -> str:
        """Return the beginning of a file as text; "" if it is not a readable regular file inside the folder."""
        return ProjectFolder(self.folder).read(name)

    def read_json(self, name: str) -> dict[str, Any]:
        """Return the object in a JSON file; {} if the file is missing. Raises KnownError if it is malformed."""
        try:
            document = json.loads(self.read(name).lstrip("\ufeff") or "{}")
        except (ValueError, RecursionError) as error:
            raise KnownError(f"{name} is not valid JSON: {error}") from None
        return document if isinstance(document, dict) else {}

    def find(self, pattern: str) -> list[str]:
        """Return the project's own files whose whole path matches a regular expression."""
        return [name for name in self.names if re.fullmatch(pattern, name) and not _IRRELEVANT_FOLDER.match(name)]

    def read_all(self, pattern: str) -> str:
        """Return the joined texts of the files that `find` returns."""
        return "\n".join(map(self.read, self.find(pattern)))

    def count_files(self, folder: str) -> int:
        """Return the number of files below a folder, other than hidden ones such as .gitignore."""
        return sum(name.startswith(f"{folder}/") and "/." not in name for name in self.names)

    def list_databases(self) -> list[str]:
        """Return the SQLite databases among the files that end in .db, .sqlite or .sqlite3."""
        candidates = self.find(r".*\.(db|sqlite3?)")
        return [name for name in candidates if self.read(name).startswith(_SQLITE_HEADER)]

    def list_exclusions(self) -> list[str]:
        """Return the patterns of the files that must stay on this computer, whatever the kind of project."""
        names = (name + suffix for name in self.list_databases() for suffix in _SQLITE_SUFFIXES)
        databases = (name for name in names if not is_excluded(name, PRIVATE_PATTERNS))
        return [*PRIVATE_PATTERNS, *map(anchor_pattern, (*self.local_paths, *databases))]

    def choose_ignored_files(self, options: Options, new_names: Iterable[str] = ()) -> tuple[list[str], str]:
        """Return the option ``include`` for an application's ``options``, and a note on what it leaves out, or "".

        Included is what git ignores although the site needs it: PHP's code, what a Dockerfile names, and the files
        ``new_names`` that `init` writes. Raises KnownError for a .gitignore file that is beyond the limits.
        """
        try:
            ignored_paths = ProjectFolder(self.folder, exclude=tuple(options["exclude"])).list_ignored_paths()
            rules = IgnoreRules.above(self.folder)
            include = [anchor_pattern(name) for name in new_names if rules.ignores_file(self.folder, name)]
        except (SourceError, OSError) as error:
            raise KnownError(f"nothing was written: {self.folder} {getattr(error, 'message', error)}") from None
        build_words = {word.strip("./") for word in re.findall(r"[\w./-]+", self.read(options.get("image", "")))}
        build_paths = {str(path) for word in build_words for path in (Path(word), *Path(word).parents[:20])}
        include += [anchor_pattern(path) for path in ignored_paths if path in build_paths]
        if "php" in options:
            ignored = set(ignored_paths)
            names = [name for name in self.names if ignored.intersection(map(str, (name, *Path(name).parents)))]
            include += [code for code in _PHP_CODE if any(is_excluded(name, (code,)) for name in names)]
        left_out = format_paths([path for path in ignored_paths if not is_excluded(path, include)])
        note = f"What git ignores is not deployed: {left_out}. If the site needs any of it, add that to `include`"
        return list(dict.fromkeys(include)), note if left_out else ""


def anchor_pattern(path: str) -> str:
    """Return the pattern for the option ``exclude`` that matches only this path."""
    return "/" + re.sub(r"[*?[]", r"[\g<0>]", path)


def read_project(folder: Path) -> Project:
    """List a folder without following links. The list ends at the number of files that a release may have."""
    folder = folder.resolve()
    names, local_paths = list[str](), list[str]()
    for parent, folder_names, file_names in os.walk(folder):
        for path in [Path(parent, name) for name in (*folder_names, *file_names)]:
            name = path.relative_to(folder).as_posix()
            is_ignored = path.name in IGNORED_NAMES
            if not is_ignored and _is_machine_specific(path, folder):
                local_paths.append(name)
                is_ignored = True
            if is_ignored and path.name in folder_names:
                folder_names.remove(path.name)
            elif not is_ignored and os.path.isfile(path):  # noqa: PTH113 (Path.is_file raises PermissionError)
                names.append(name)
        if len(names) > MAX_SOURCE_FILES:
            break
    return Project(folder, tuple(sorted(names, key=lambda name: (name.count("/"), name))), tuple(sorted(local_paths)))


def _is_machine_specific(path: Path, folder: Path) -> bool:
    """Return whether a path is a virtual environment, or a link that is absolute or leads out of ``folder``."""
    if os.path.islink(path):  # noqa: PTH114 (Path.is_symlink raises PermissionError)
        return not ProjectFolder(folder).is_portable_link(path)
    return os.path.lexists(path / "pyvenv.cfg")


@dataclass(slots=True)
class Plan:
    """How a project runs on a cluster.

    - ``addresses``: the host names or IP addresses at which visitors reach the site, the main one first.
    - ``app``: the options of the application's layer, without ``environment``, ``secrets`` and ``exclude``.
    - ``layers``: the options of the other layers that it needs, by name.
    - ``new_files``: the texts of the files that adapt the project, by relative path.
    - ``found``, ``assumed``, ``to_do``: sentences for the user. They must not quote values from a .env file.
    - ``obstacles``: what will not work until the user changes the project, each with its remedy.
    """

    addresses: tuple[str, ...]
    app: Options = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    secrets: list[str] = field(default_factory=list)
    exclude: list[str] = field(default_factory=list)
    layers: dict[str, Options] = field(default_factory=dict)
    new_files: dict[str, str] = field(default_factory=dict)
    found: list[str] = field(default_factory=list)
    assumed: list[str] = field(default_factory=list)
    to_do: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)

    @property
    def url(self) -> str:
        """The address of the site's home page."""
        return f"https://{self.addresses[0]}"

    def share_folder(self, project: Project, folder: str, local_folder: str = "") -> None:
        """Give all servers a folder for uploads. ``local_folder`` is its path in the project, if that differs."""
        local_folder = local_folder or folder
        self.app.setdefault("files", []).append(folder)
        self.layers["uploads"] = {"kind": "files"}
        self.exclude.append(anchor_pattern(local_folder))
        self.found.append(
            f"Files in {local_folder}/. All servers share them. That is slow for many small files: writing one "
            f"takes about {SHARED_FILE_WRITE_MS} ms."
        )
        if count := project.count_files(local_folder):
            self.to_do.append(
                f"{local_folder}/ is not deployed. Copy its files ({count:,}) after the first apply: "
                f"holdfast app import --files {local_folder} --into {folder}"
            )

    def list_layers(self, project: Project) -> Mapping[str, Options]:
        """Return the options of the application and of the layers that it needs, each with its kind."""
        exclude = list(dict.fromkeys((*project.list_exclusions(), *self.exclude)))
        options = {"kind": "app", "source": ".", "exclude": exclude, **self.app}
        options |= {"secrets": self.secrets, "environment": self.environment}
        include, note = project.choose_ignored_files(options, self.new_files)
        options = {key: value for key, value in options.items() if value or value is False}
        if note:
            self.assumed.append(f"{note}.")
        if include or note:
            options["include"] = include
        return {"app": options, **self.layers}

    def list_sections(self) -> Iterator[tuple[str, list[str]]]:
        """Yield the heading and the sentences of each part of the report that is not empty."""
        sections = {"Found": self.found, "Assumed": self.assumed, "For you to do": self.to_do}
        sections["Will not work as it is"] = self.obstacles
        return ((heading, sentences) for heading, sentences in sections.items() if sentences)
