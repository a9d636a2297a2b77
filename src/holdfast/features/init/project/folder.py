"""A read-only view of a project's folder, and the plan for running the project on a cluster."""

import json
import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from holdfast.common.errors import KnownError, UsageError
from holdfast.config.errors import SourceError
from holdfast.config.fields import quote_input
from holdfast.config.sources.git_ignore import IgnoreRules
from holdfast.config.sources.project_folder import IGNORED_NAMES, MAX_SOURCE_FILES, ProjectFolder, format_paths
from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.planning.software import MYSQL

# These files are excluded from every release, because they hold a developer's passwords and data.
PRIVATE_PATTERNS = (".env*", "*.sqlite", "*.sqlite3*")
SAMPLE_ENV_FILE = r"[\w-]{,40}\.?env(\.local)?[._-](example|sample|dist|template)|\.?(example|sample)\.env"
# SQLite keeps the newest rows of a database in files whose names have these suffixes.
_SQLITE_SUFFIXES = ("", "-wal", "-shm", "-journal")
# A PHP site runs the code in its folder, though git often ignores what others wrote. Scripts are never sent as text.
_WORDPRESS_CODE = tuple(f"/wp-content/{name}" for name in ("languages", "mu-plugins", "plugins", "themes"))
_PHP_CODE = ("*.php", "vendor", "/wp-admin", "/wp-includes", *_WORDPRESS_CODE)
# Folders with third-party code, tests, documentation or build output. They do not show how the project runs.
_OTHERS_CODE = r"vendor|dist|build|^system/(core|database|helpers|libraries)"
_IRRELEVANT_FOLDER = re.compile(
    rf"(.*/)?({_OTHERS_CODE}|tests?([_-]e2e)?|tst|spec|__tests__|e2e|docs?|examples?|\.[^/]+)/"
)
# Lock files, versions and migrations.
_NEEDED_PATH = re.compile(r".*([.-]lock(b|\.json|\.yaml)?|go\.sum|\.(ruby|tool)-versions?|\bmigrations(/.*\.py)?)")
# A terminal gets these questions even if there is no doubt.
_USUAL_OPTIONS = ("database", "cache", "uploads", "public-uploads", "pooling")
_NOT_NEEDED = re.compile(r"(?m)\0|#.*|^.*// indirect|^group (:(development|test),? )+do(\n( .*)?)*")
_SQLITE_HEADER = "SQLite format 3\0"
_MAX_CODE_CHARS = 200_000_000
# The Dockerfile that `init` writes.
IMAGE_FILE = "Dockerfile.holdfast"
# The files that list dependencies, in all languages.
MANIFESTS = (
    r"(package|composer)\.json|requirements(?!.*(dev|test|doc))[\w./-]*\.txt|(pyproject|Cargo)\.toml|Pipfile|Gemfile"
    r"|go\.mod|pom\.xml|build\.gradle(\.kts)?|mix\.exs|[\w.-]+\.(csproj|gemspec)"
)
# Where a project says how to run it.
MANUALS = r"(?i)(readme|install)[\w.]*|((docker|deploy\w*)/)?(docker-)?compose[\w.-]*\.ya?ml"
# Code that a developer runs, and the site does not.
_TOOL_NAME = r"scripts?|tools?|tasks|cli|commands|console|docker|seed(er)?s?|setup|gulpfile|test_\w+|\w+\.init"
_TOOL_FILE = re.compile(rf"(?i)(.*/)?({_TOOL_NAME})[/.]|.*\.config\.\w+$")
# The files of languages whose dependencies `init` cannot read.
UNKNOWN_CODE = r".*\.(c|cgi|clj|cpp|cr|dart|erl|hs|lua|ml|nim|pl|scala|swift|zig)"
SOURCE_FILES = (
    r"(?!(.*/)?(public|static)/(?!.*\.php$)|.*[._](test|spec|min)\.|.*holdfast[_-])"
    r"(.*\.([cm]?[jt]sx?|prisma|go|php|py|rb|rs|exs?|java|kt|cs|properties)|(.*/)?(config|resources)/(packages/)?[\w-]+\.ya?ml)"
)


@dataclass(frozen=True)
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
            document = json.loads(self.read(name) or "{}")
        except (ValueError, RecursionError) as error:
            raise KnownError(f"{name} is not valid JSON: {error}") from None
        return document if isinstance(document, dict) else {}

    def read_section(self, name: str, key: str) -> dict[str, str]:
        """Return a mapping at the top of a JSON file, with its values as text. Raises KnownError."""
        section = self.read_json(name).get(key)
        return {entry: str(value) for entry, value in section.items()} if isinstance(section, dict) else {}

    @cached_property
    def scripts(self) -> dict[str, str]:
        """The scripts of package.json."""
        return self.read_section("package.json", "scripts")

    @cached_property
    def packages(self) -> set[str]:
        """The Node packages that package.json names, also for development."""
        sections = (self.read_section("package.json", key) for key in ("dependencies", "devDependencies"))
        return {name for section in sections for name in section}

    @cached_property
    def dependencies(self) -> set[str]:
        """The names of what the project and its parts need in production, among other words of their manifests."""
        words = set[str]()
        for name in self.find(rf"([\w.-]+/){{0,2}}({MANIFESTS})"):
            if name.endswith("package.json"):
                # In a subfolder, such a file may be a template. Whatever builds with the top one reports its errors.
                with suppress(KnownError):
                    words.update(self.read_section(name, "dependencies"))
            else:
                words.update(re.findall(r"[\w-]+", _NOT_NEEDED.sub("", self.read(name)).lower()))
        return words

    @cached_property
    def sources(self) -> dict[str, str]:
        """The texts of the project's own source files by name, without the lines that are comments."""
        texts = self._read_each(SOURCE_FILES)
        return {name: re.sub(r"(?m)^[ \t]*(#(?!\[)|//|\* ).*", "", text) for name, text in texts}

    @cached_property
    def code(self) -> str:
        """The joined `sources`."""
        return "\n".join(self.sources.values())

    def needs(self, pattern: str) -> str:
        """Return the first of the `dependencies` that matches a regular expression; "" for none."""
        return min(filter(re.compile(pattern).fullmatch, self.dependencies), default="")

    def search(self, pattern: re.Pattern[str]) -> list[str]:
        """Return the source files of the running site that contain a pattern."""
        return [name for name, text in self.sources.items() if not _TOOL_FILE.match(name) and pattern.search(text)]

    def find(self, pattern: str) -> list[str]:
        """Return the project's own files whose whole path matches a regular expression."""
        return [name for name in self.names if re.fullmatch(pattern, name) and not _IRRELEVANT_FOLDER.match(name)]

    def read_all(self, pattern: str) -> str:
        """Return the joined texts of the files that `find` returns. Raises KnownError if they are too long."""
        return "\n".join(text for _, text in self._read_each(pattern))

    def _read_each(self, pattern: str) -> Iterator[tuple[str, str]]:
        length = 0
        for name in self.find(pattern):
            text = self.read(name)
            if (length := length + len(text)) > _MAX_CODE_CHARS:
                raise KnownError(f"{self.folder} has too much code, at {name!r}. Run init in the site's folder")
            yield name, text

    def read_scripts(self, names: Iterable[str]) -> str:
        """Return the joined texts of shell scripts or Dockerfiles, without their comments."""
        return re.sub(r"(?m)^[ \t]*#.*", "", "\n".join(map(self.read, dict.fromkeys(names))))

    def count_files(self, folder: str) -> int:
        """Return the number of files below a folder, other than hidden ones such as .gitignore."""
        return sum(name.startswith(f"{folder}/") and "/." not in name for name in self.names)

    def list_databases(self) -> list[str]:
        """Return the SQLite databases among the files that end in .db, .sqlite or .sqlite3."""
        candidates = self.find(r".*\.(db|sqlite3?)")
        return [name for name in candidates if self.read(name).startswith(_SQLITE_HEADER)]

    def list_exclusions(self, image: str = "", needs_env: bool = False) -> list[str]:
        """Return the patterns of the files that must stay on this computer, whatever the kind of project.

        Files such as .env.sample stay if the Dockerfile ``image`` names one, and .env itself with ``needs_env``.
        """
        names = (name + suffix for name in self.list_databases() for suffix in _SQLITE_SUFFIXES)
        paths = [name for name in names if not is_excluded(name, PRIVATE_PATTERNS)]
        patterns = list(PRIVATE_PATTERNS)
        spared = re.findall(r"\.env[._-](?!prod|local\b(?!\.))[\w.]{1,20}", self.read(image))
        if needs_env or spared:
            patterns[:1] = [".env*.local"] if needs_env else [".env", ".env*.local"]
            env_files = (name for name in self.names if is_excluded(name, PRIVATE_PATTERNS[:1]) and name != ".env")
            kept = "|".join((SAMPLE_ENV_FILE, *map(re.escape, spared)))
            paths += [name for name in env_files if not re.fullmatch(kept, posixpath.basename(name))]
        return [*patterns, *map(anchor_pattern, (*self.local_paths, *paths))]

    def choose_ignored_files(self, options: Options, new_names: Iterable[str] = ()) -> tuple[list[str], str]:
        """Return the option ``include`` for an application's ``options``, and a note on what it leaves out, or "".

        Included is what git ignores although the site needs it: PHP's code, lock files, migrations, what a
        Dockerfile names, and the files ``new_names`` that `init` writes.
        Raises KnownError for a .gitignore file beyond the limits.
        """
        try:
            ignored_paths = ProjectFolder(self.folder, exclude=tuple(options["exclude"])).list_ignored_paths()
            rules = IgnoreRules.above(self.folder)
            include = [anchor_pattern(name) for name in new_names if rules.ignores_file(self.folder, name)]
        except (SourceError, OSError) as error:
            raise KnownError(f"nothing was written: {self.folder} {getattr(error, 'message', error)}") from None
        build_words = {word.strip("./") for word in re.findall(r"[\w./-]+", self.read(options.get("image", "")))}
        build_paths = {str(path) for word in build_words for path in (Path(word), *Path(word).parents[:20])}
        needed_paths = [path for path in ignored_paths if path in build_paths or _NEEDED_PATH.fullmatch(path)]
        if "static" in options and not options.get("build"):
            needed_paths += [path for path in ignored_paths if path == options["static"]]
        include += map(anchor_pattern, needed_paths)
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


def module_name(file: str, root: str = "") -> str:
    """Return the name by which a Python program in the folder ``root`` imports a file."""
    return file.removeprefix(root).removesuffix(".py").removesuffix("/__init__").replace("/", ".")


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


@dataclass(frozen=True, slots=True)
class Question:
    """A decision that is the user's, on a terminal or with the ``option`` of this name.

    ``doubt`` says why the ``guess`` may well be wrong. Without ``choices``, the answer is free text.
    """

    option: str
    text: str
    guess: str
    doubt: str = ""
    choices: tuple[str, ...] = ()


@dataclass(slots=True)
class Plan:
    """How a project runs on a cluster.

    - ``addresses``: the host names or IP addresses at which visitors reach the site, the main one first.
    - ``answers``: what the user has decided, by option. ``questions`` are all those that the plan depends on.
    - ``work_dir`` and ``image_variables``: where the code is in an image, and what the image itself sets.
    - ``needs_env``: whether .env holds the framework's defaults instead of a developer's passwords.
    - ``needs_usual_port``: whether no variable sets the database's port. The usual one works only in a container.
    - ``app``: the options of the application's layer, without ``environment``, ``secrets`` and ``exclude``.
    - ``layers``: the options of the other layers that it needs, by name.
    - ``new_files``: the texts of the files that adapt the project, by relative path.
    - ``found``, ``assumed``, ``to_do``: sentences for the user. They must not quote values from a .env file.
    - ``obstacles``: what will not work until the user changes the project, each with its remedy.
    """

    addresses: tuple[str, ...]
    answers: Mapping[str, str] = field(default_factory=dict)
    questions: dict[str, Question] = field(default_factory=dict)
    work_dir: str = ""
    image_variables: dict[str, str] = field(default_factory=dict)
    needs_env: bool = False
    needs_usual_port: bool = False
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

    @property
    def has_own_image(self) -> bool:
        """Whether the project's own Dockerfile builds the application."""
        return str(self.app.get("image", IMAGE_FILE)) != IMAGE_FILE

    @property
    def database(self) -> str:
        """The answer to the question for the database, or else the guess; "" if it was not asked."""
        question = self.questions.get("database")
        return self.answers.get("database", question.guess if question else "")

    @property
    def has_mariadb(self) -> bool:
        """Whether the database is MariaDB."""
        return self.layers.get("database", {}).get("engine") == MYSQL.engine

    @property
    def worthwhile_questions(self) -> list[Question]:
        """The questions without an answer that a terminal gets."""
        asked = (each for each in self.questions.values() if each.doubt or each.option in _USUAL_OPTIONS)
        return [question for question in asked if question.option not in self.answers and len(question.choices) != 1]

    @property
    def doubts(self) -> list[Question]:
        """The questions that neither the project's files nor the user have answered."""
        return [question for question in self.worthwhile_questions if question.doubt]

    def choose(self, question: Question) -> str:
        """Return the user's answer to a question, or else the guess. Raises UsageError if it is not a choice."""
        self.questions[question.option] = question
        answer = self.answers.get(question.option, question.guess)
        if question.choices and answer not in question.choices:
            choices = " or ".join(question.choices)
            raise UsageError(f"--{question.option} {quote_input(answer)}: for this project, choose {choices}")
        return answer

    def choose_command(self, guess: str, doubt: str) -> str:
        """Return the command that starts the web server."""
        return self.choose(Question("command", "Which command starts the web server?", guess, doubt))

    def choose_port(self, guess: int, doubt: str = "") -> int:
        """Set and return the port on which the program listens. Raises UsageError."""
        answer = self.choose(Question("port", "On which port does it serve HTTP?", str(guess), doubt))
        if not re.fullmatch("[0-9]{1,5}", answer):
            raise UsageError(f"--port {quote_input(answer)}: give a number, such as 8080")
        self.app["port"] = int(answer)
        return int(answer)

    def choose_folders(self, guess: Iterable[str], doubt: str = "") -> list[str]:
        """Return the folders in which the program keeps files. Raises UsageError."""
        text = "In which folders does it keep uploads or other files?"
        answer = self.choose(Question("uploads", text, ",".join(dict.fromkeys(guess)) or "none", doubt))
        folders = [posixpath.normpath(word.strip()) for word in answer.split(",") if answer != "none"]
        for folder in folders:
            if not re.fullmatch(r"((^|/)\.?\w[\w.@ -]*)+", folder) or (folder[0] == "/" and not self.work_dir):
                raise UsageError(f"--uploads {quote_input(folder)}: name folders inside the project, or none")
        return list(dict.fromkeys(folders))

    def choose_public_folders(self, folders: Sequence[str], doubt: str, is_proven: bool = False) -> list[str]:
        """Return those of ``folders`` that anybody may download from. Raises UsageError.

        Unless the user answers, that is none of them, or all if the project itself has proven it.
        """
        text = f"From which of these folders may anybody download, without a login: {', '.join(folders)}?"
        guess = ",".join(folders) if is_proven else "none"
        answer = self.choose(Question("public-uploads", text, guess, "" if is_proven else doubt))
        chosen = [posixpath.normpath(word.strip()) for word in answer.split(",") if answer != "none"]
        if not set(chosen) <= set(folders):
            raise UsageError(f"--public-uploads {quote_input(answer)}: name {', '.join(folders)} or none")
        self.found += [f"Anybody may download the files in {folder}/." for folder in chosen]
        return chosen

    def share_folder(self, project: Project, folder: str, local_folder: str = "") -> None:
        """Give all servers a folder for uploads. ``local_folder`` is its path in the project, if that differs."""
        local_folder = local_folder or folder
        if self.work_dir:
            folder = posixpath.join(self.work_dir, folder)
            self.app.setdefault("volumes", {})[folder] = "shared"
        else:
            self.app.setdefault("files", []).append(folder)
            self.layers["uploads"] = {"kind": "files"}
        # A Dockerfile may copy the folder.
        self.exclude += [] if self.has_own_image else [anchor_pattern(local_folder)]
        self.found.append(f"Files in {local_folder}/. They are backed up.")
        if count := project.count_files(local_folder):
            self.to_do.append(
                f"{local_folder}/ is not kept in releases. Copy its files ({count:,}) after the first apply: "
                f"holdfast app import --files {local_folder} --into {folder}"
            )

    def list_layers(self, project: Project) -> Mapping[str, Options]:
        """Return the options of the application and of the layers that it needs, each with its kind."""
        patterns = (*project.list_exclusions(self.app.get("image", ""), self.needs_env), *self.exclude)
        options = {"kind": "app", "source": ".", "exclude": list(dict.fromkeys(patterns)), **self.app}
        options |= {"secrets": self.secrets, "environment": self.environment}
        include, note = project.choose_ignored_files(options, self.new_files)
        options = {key: value for key, value in options.items() if value or value is False}
        if note:
            self.assumed.append(f"{note}.")
        if include or note:
            options["include"] = include
        return {"app": options, **self.layers}
