"""Read ``cluster.yaml``, the files that it names, and the digests of the applications' sources."""

import json
import os
import re
import stat
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache, partial
from hashlib import file_digest, sha256
from pathlib import Path
from types import MappingProxyType
from typing import Any, cast
from zoneinfo import available_timezones

from holdfast.common.finding import Finding
from holdfast.config.decoding import ENCODING_HINT, decode, decode_text
from holdfast.config.errors import LocatedError, SourceError, SpecError, closest_match, describe_os_error
from holdfast.config.explain import Setting, list_settings
from holdfast.config.fields import quote_input
from holdfast.config.parse import explicit_key_paths, locate_problems, parse
from holdfast.config.sources.named_paths import (
    CLUSTER_FILE,
    locate,
    locate_file,
    locate_folder,
    locate_login_key,
    read_exact_text,
    read_named_file,
    read_small_file,
)
from holdfast.config.sources.project_folder import (
    LINK_MODE,
    MAX_FILE_BYTES,
    STATE_FOLDER,
    FileIds,
    ProjectFolder,
    SourceFiles,
    file_id,
    is_private,
    real_path,
)
from holdfast.config.sources.recipe import Recipe
from holdfast.config.sources.release_records import TRIED_KEY, release_file
from holdfast.config.spec import ApplicationOptions, Problem, Source, Spec
from holdfast.config.user_files import check_user_files, list_named_files, login_key_findings, source_folder_findings
from holdfast.config.validation.messages import describe_path
from holdfast.config.validation.weaknesses import unknown_time_zones
from holdfast.config.vault_values import read_port_shifts, with_vault
from holdfast.core.contract.component import Component
from holdfast.core.design.design import find_engine_problems
from holdfast.core.design.design import weaknesses as spec_weaknesses
from holdfast.core.registry import registry
from holdfast.state.formats import AFTER_1_1_KEY, with_release_records

# None means the default registry.
Components = Mapping[str, Component] | None
# As the file name, this means standard input. Relative paths then start at the current folder.
STDIN = Path("-")
HOST_KEYS_FILE = "cluster-host-keys.json"

_DIGEST = re.compile(r"[0-9a-f]{64}(\+[0-9a-f]{64})?")
# During parsing, a source that has no deployed release gets this digest. Its real digest is computed afterwards,
# because the parsed spec determines which files are private.
_PLACEHOLDER_DIGEST = "0" * 64
_URL_MARKER = "://"
_known_time_zones = cache(available_timezones)
# Backup copies that editors and people leave beside a file: x~, #x#, .x.swp, x.bak, x.2.
_BACKUP_COPY_PATTERN = r"[.#]?{}([~#].*|\.(bak|backup|old|orig|save|sw.|tmp|\d+))"


def load(path: Path, components: Components = None) -> Spec:
    """Return the spec of a cluster file, including its sources' digests. Raises SpecError with every error."""
    text = cluster_text(path)
    read_state = partial(_read_state_file, _folder_around(path) / STATE_FOLDER)
    spec = parse(text, str(path), _make_release_reader(path), components, read_port_shifts(read_state))
    sources = MappingProxyType(dict(_resolve_releases(path, text, spec, components)))
    parsed_spec = with_vault(replace(spec, sources=sources), read_state)
    spec = with_release_records(parsed_spec, read_state)
    problems = [item for item in _check_named_files(path, spec, components) if isinstance(item, Problem)]
    # Repeat the engines' checks if the stored state has added something that `parse` did not see: the defaults that
    # old layers keep from Holdfast 1.0, or a running live import.
    if spec.layers != parsed_spec.layers or spec.live_imports:
        problems += find_engine_problems(spec)
    if problems:
        raise SpecError(locate_problems(text, str(path), problems))
    return spec


def recipe_of(file: Path, spec: Spec, source: Source, components: Components = None) -> Recipe | None:
    """Return the recipe for building a release from a source directory's current contents. Raises SourceError."""
    layer, folder = spec.layers[source.name], folder_of(file, spec, source, components)

    def read(name: str) -> str:
        path = folder.find_file(name)
        # Manifests and Dockerfiles work although a comment in them is in another encoding.
        return decode(read_small_file(path), errors="replace") if path else ""

    try:
        return _engines(components)[layer.engine].releases.recipe(layer, spec.debian, read)
    except (OSError, ValueError) as error:
        raise SourceError(f"cannot be installed: {error}") from None


def release_of(file: Path, spec: Spec, source: Source) -> str:
    """Return the release name for a source directory's current contents. Raises SourceError."""
    digest = _digest_of(file, spec, source)
    recipe = recipe_of(file, spec, source)
    return recipe.release(digest) if recipe else digest


def weaknesses(path: Path, spec: Spec) -> tuple[Finding, ...]:
    """Return the weaknesses of a loaded spec, including those of the files that it names."""
    file_findings = (item for item in _check_named_files(path, spec) if isinstance(item, Finding))
    return (*spec_weaknesses(spec), *file_findings, *unknown_time_zones(spec, _known_time_zones()))


def explain(path: Path) -> tuple[Setting, ...]:
    """Return every setting of a cluster file, defaults included. Raises SpecError with every error."""
    text = cluster_text(path)
    spec = parse(text, str(path), _make_release_reader(path))
    return tuple(list_settings(spec, explicit_key_paths(text)))


def private_files(file: Path, spec: Spec, components: Components = None) -> FileIds:
    """Return what no release may contain: the cluster file, the key files it names, backup copies, and the state."""
    folder = _folder_around(file)
    names = {CLUSTER_FILE, file.name, HOST_KEYS_FILE, STATE_FOLDER, *list_named_files(spec, _engines(components))}
    # The cluster file itself may be a link to anywhere.
    file_ids = {file_id(file.stat())} if file.exists() else set()
    for path in (folder / Path(name).expanduser() for name in names):
        with suppress(OSError, SourceError):
            target = locate(folder, path)
            pattern = re.compile(_BACKUP_COPY_PATTERN.format(re.escape(path.name)))
            copies = (entry for entry in path.parent.iterdir() if pattern.fullmatch(entry.name))
            file_ids |= {file_id(entry.lstat()) for entry in (path, *copies)} | {file_id(target.stat())}
    return frozenset(file_ids)


def _folder_around(file: Path) -> Path:
    """Return the folder at which the relative paths of a cluster file start."""
    return real_path(file).parent


def _engines(components: Components) -> Mapping[str, Component]:
    return registry() if components is None else components


def source_folder(file: Path, source: Source) -> Path:
    """Return the real path of a source in the cluster file ``file``. It need not exist. Raises SourceError."""
    return locate(_folder_around(file), source.path)


def folder_of(file: Path, spec: Spec, source: Source, components: Components = None) -> ProjectFolder:
    """Return the reader of a source in the cluster file ``file``. Raises SourceError."""
    options = ApplicationOptions.of(spec.layers[source.name])
    record = _read_state_file(_folder_around(file) / STATE_FOLDER, release_file(Path(), source.name).name)
    # Earlier releases have had what git ignores, and the running site may depend on it.
    must_choose = record and AFTER_1_1_KEY not in record and "include" not in options.model_fields_set
    include = None if must_choose else options.include
    private = private_files(file, spec, components)
    return ProjectFolder(source_folder(file, source), private, options.exclude, include)


def tree_of(file: Path, spec: Spec, source: Source) -> SourceFiles:
    """Return the files of a source's release; none if the source is a URL. Raises SourceError, OSError."""
    return () if _URL_MARKER in source.path else folder_of(file, spec, source).list_files()


def list_undecided_paths(file: Path, spec: Spec, source: Source) -> list[str]:
    """Return the paths of a source that git ignores, unless the cluster file has decided about them."""
    if _URL_MARKER not in source.path and "include" not in spec.layers[source.name].options.model_fields_set:
        with suppress(SourceError, OSError):
            return folder_of(file, spec, source).list_ignored_paths()
    return []


def _digest_of(file: Path, spec: Spec, source: Source, components: Components = None) -> str:
    """Return the digest of a source; for a URL, the digest of the URL itself."""
    if _URL_MARKER in source.path:
        return sha256(source.path.encode()).hexdigest()
    return source_digest(folder_of(file, spec, source, components))


def source_digest(folder: ProjectFolder) -> str:
    """Return the digest of the names, modes and contents of a release's files. Raises SourceError."""
    try:
        return _tree_digest(folder.list_files())
    except OSError as error:
        raise SourceError(f"cannot be read: {describe_os_error(error)}") from error


def _resolve_releases(path: Path, text: str, spec: Spec, components: Components) -> Iterator[tuple[str, Source]]:
    """Yield each layer's name and source, with the digest of its live release or else of its current contents."""
    for name, source in spec.sources.items():
        is_live = source.digest != _PLACEHOLDER_DIGEST
        try:
            recipe = recipe_of(path, spec, source, components) or Recipe(home="")
            digest = source.digest if is_live else recipe.release(_digest_of(path, spec, source, components))
            yield name, replace(source, digest=digest, runtime_packages=recipe.runtime_packages)
        except SourceError as error:
            if is_live:
                yield name, source
                continue
            key_path = ("layers", name) if _URL_MARKER in source.path else ("layers", name, "source")
            message = f"{describe_path(key_path)}: {quote_input(source.path)} {error.message}"
            raise SpecError(locate_problems(text, str(path), [Problem(key_path, message, error.hint)])) from None


def _check_named_files(path: Path, spec: Spec, components: Components = None) -> Iterator[Problem | Finding]:
    engines = _engines(components)
    yield from check_user_files(spec, engines, partial(read_named_file, _folder_around(path)), datetime.now(UTC))
    yield from _check_login_key(path, spec)
    yield from _check_application_files(path, spec, components)
    for source in spec.sources.values():
        if _URL_MARKER not in source.path:
            folder = source_folder(path, source)
            exclude = ApplicationOptions.of(spec.layers[source.name]).exclude
            yield from source_folder_findings(source, folder, path.resolve(), exclude)


def check_encodings(path: Path, spec: Spec, components: Components = None) -> list[Problem]:
    """Return the problems of the named files whose text would reach the servers altered."""
    read = partial(read_exact_text, _folder_around(path))
    found = check_user_files(spec, _engines(components), read, datetime.now(UTC))
    return [each for each in found if isinstance(each, Problem) and each.hint == ENCODING_HINT]


def _check_application_files(path: Path, spec: Spec, components: Components) -> Iterator[Problem]:
    """Refuse to give an application the cluster's state, its file, or the key file of another kind of layer."""
    other_layers = {name: layer for name, layer in spec.layers.items() if layer.kind != "app"}
    folder = _folder_around(path)
    private = private_files(path, replace(spec, layers=other_layers), components)
    for layer in spec.of_kind("app"):
        for option, name in _engines(components)[layer.engine].rules.files(layer).items():
            try:
                target = locate(folder, name)
            except SourceError:
                # `check_user_files` has reported it.
                continue
            if is_private(target, private) and not _is_certificate(folder, name):
                message = f"{option} of layer {layer.name}: {quote_input(name)} holds keys or settings of the cluster"
                hint = "give the application a file of its own"
                yield Problem(("layers", layer.name, *option.split(".", 1)), message, hint)


def _is_certificate(folder: Path, name: str) -> bool:
    """Return whether a file has certificates and no key, as the CA's certificate in the state folder does."""
    with suppress(SourceError):
        text = read_named_file(folder, name)
        return text.startswith("-----BEGIN CERTIFICATE-----") and "PRIVATE KEY" not in text
    return False


def _check_login_key(path: Path, spec: Spec) -> Iterator[Problem | Finding]:
    """Yield the problems with the SSH login key. A missing key is not an error: another computer may have it."""
    if spec.ssh.key:
        folder = _folder_around(path)
        is_missing = False
        try:
            key = locate_login_key(folder, spec.ssh.key)
            is_missing = not os.path.exists(key)  # noqa: PTH110 (never raises)
            # SSH reads this file itself, and knows no UTF-16.
            key_text = read_small_file(locate_file(folder, key)).decode(errors="replace")
            yield from login_key_findings(spec.ssh.key, key_text)
        except SourceError as error:
            message = f"{quote_input(spec.ssh.key)} {error.message}"
            if is_missing:
                yield Finding(f"{message}: it cannot be used to log in", "ssh.key", error.hint)
            else:
                yield Problem(("ssh", "key"), f"ssh.key: {message}", error.hint)


def cluster_text(path: Path) -> str:
    """Return the text of a cluster file, or of another YAML file of the user. Raises SpecError."""
    if path == STDIN:
        return decode_text(path, _read_stdin())
    try:
        file_stat = path.stat()
        if not stat.S_ISREG(file_stat.st_mode):
            kind = "a directory" if stat.S_ISDIR(file_stat.st_mode) else "a device or pipe"
            raise _file_error(path, f"this is {kind}, not a cluster file", _directory_hint(path))
        if (size_bytes := file_stat.st_size) > MAX_FILE_BYTES:
            raise _file_error(path, f"the file has {size_bytes} bytes; a cluster file has at most {MAX_FILE_BYTES}")
        return decode_text(path, path.read_bytes())
    except FileNotFoundError:
        raise _file_error(path, "no such file", _missing_file_hint(path)) from None
    except (OSError, ValueError) as error:
        raise _file_error(path, f"the file cannot be read: {describe_os_error(error)}") from error


@cache
def _read_stdin() -> bytes:
    """Read standard input and cache it, because one command may need the cluster file several times."""
    content = sys.stdin.buffer.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise _file_error(STDIN, f"the input exceeds {MAX_FILE_BYTES} bytes, the limit for a cluster file")
    return content


def _file_error(path: Path, message: str, hint: str = "") -> SpecError:
    return SpecError([LocatedError(str(path), 1, 1, message, hint)])


def _directory_hint(path: Path) -> str:
    return f"give {path / 'cluster.yaml'}" if (path / "cluster.yaml").is_file() else "give the file itself"


def _missing_file_hint(path: Path) -> str:
    """Return a hint for a missing cluster file: a similar file name, or else how to get started."""
    if path.is_symlink():
        return f"it is a broken symbolic link to {path.readlink()}"
    folder = path.parent if path.parent.is_dir() else Path()
    names = [entry.name for entry in folder.iterdir() if entry.suffix in {".yaml", ".yml"}]
    if "answers.yaml" in names and path.name == CLUSTER_FILE:
        return "holdfast init wrote no cluster file from answers.yaml: run it again to see why"
    if match := closest_match(path.name, names):
        return f"did you mean {str(folder / match)!r}?"
    return (
        f"the current folder is {Path.cwd()}: go to the folder of your cluster file or give it with --file; "
        "holdfast init creates one"
    )


def _read_state_file(folder: Path, name: str) -> dict[str, Any]:
    """Return a JSON file's values, or {} if it is unreadable. Commands that need the file report the error."""
    try:
        return cast("dict[str, Any]", json.loads((folder / name).read_text()))
    except (OSError, ValueError):
        return {}


def _make_release_reader(path: Path) -> Callable[[str, str], str]:
    """Return the `parse` callback, which gives a layer's live release, or else `_PLACEHOLDER_DIGEST`."""
    folder = _folder_around(path)

    def read(name: str, layer: str) -> str:
        if _URL_MARKER not in name:
            locate_folder(folder, name)
        return _read_live_release(release_file(folder / STATE_FOLDER, layer)) or _PLACEHOLDER_DIGEST

    return read


def _read_live_release(record_file: Path) -> str:
    """Return the digest of the live release, which takes precedence over the source directory; "" if there is none.

    A release that has never been live on all hosts (`TRIED_KEY`) is ignored. It may have failed, and a fix in the
    source directory must then be deployed.
    """
    try:
        record = json.loads(record_file.read_text(encoding="utf-8"))
        digest = str(record["digest"])
        if record.get(TRIED_KEY):
            return ""
    except FileNotFoundError:
        return ""
    except PermissionError:
        hint = f'if it was created with sudo: sudo chown -R "$USER" {record_file.parent}'
        raise _file_error(record_file, "you have no permission to read this", hint) from None
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        digest = ""
    if not _DIGEST.fullmatch(digest):
        raise _file_error(record_file, "this does not name a release", "remove it to deploy the source directory")
    return digest


def _tree_digest(files: SourceFiles) -> str:
    if not files:
        raise SourceError("is an empty directory", "put the application there, or name another directory")
    tree_hash = sha256()
    for name, path, mode in files:
        digest = sha256(os.fsencode(path.readlink())).hexdigest() if mode == LINK_MODE else _file_digest(path)
        # Names end with NUL, which no name can contain, so no two trees give the same bytes.
        tree_hash.update(os.fsencode(name) + f"\0{mode:o} {digest}\n".encode())
    return tree_hash.hexdigest()


def _file_digest(path: Path) -> str:
    with path.open("rb") as file:
        return file_digest(file, "sha256").hexdigest()
