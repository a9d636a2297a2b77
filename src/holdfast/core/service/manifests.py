"""Check that an unpacked archive still has its original files.

A manifest beside the archive's directory has the mode and SHA-256 of every file. The result of a check is cached
until stat(2) shows a change. A reboot also invalidates the cache, because a power cut can damage a file
without changing its timestamps.

Files that were added after unpacking are ignored, because systemd creates mount points in a release.
"""

import hashlib
import json
import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from holdfast.core.service.archives import touch_tree
from holdfast.core.service.pieces import BUNDLES, PIECES
from holdfast.core.service.protocol import Data
from holdfast.host import files

MANIFESTS = ".manifests"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
MAX_NAMES_SHOWN = 3


def make_manifest(folder: Path) -> dict[str, str]:
    """Return the kind, mode and digest of each entry of a directory.

    Bundles, the tar archives in which a release's small files arrived (see `pieces.py`), are left out. No service
    reads them; they are kept only so that the next release can reuse them.
    """
    paths = (
        Path(parent, name) for parent, folders, file_names in os.walk(folder) for name in (*folders, *file_names)
    )
    names = sorted(str(path.relative_to(folder)) for path in paths)
    return {name: _describe_entry(folder / name) for name in names if not f"{name}/".startswith(BUNDLES)}


def write_manifest(folder: Path, manifest: Mapping[str, str]) -> None:
    """Store the manifest of a directory."""
    files.replace(_metadata_path(folder, "json"), json.dumps(manifest), 0o600)


def remove_manifest(folder: Path) -> None:
    """Remove the manifest of a directory, and the cached result of its check."""
    for suffix in ("json", "checked"):
        files.remove(_metadata_path(folder, suffix))


def find_damaged_files(folder: Path) -> list[str] | None:
    """Return the names of the files that are missing or changed; None for a directory without a manifest."""
    manifest = _read_json(_metadata_path(folder, "json"))
    if manifest is None:
        return None
    # Hash the files' metadata before reading them, so that a file that changes meanwhile is read again next time.
    signature = _hash_metadata(folder, manifest)
    cached_result = _read_json(_metadata_path(folder, "checked")) or {}
    if cached_result.get("signature") == signature:
        return list(cached_result["damaged"])
    names = [name for name, expected in manifest.items() if _describe_entry(folder / name) != expected]
    _cache_result(folder, signature, names)
    return names


def mark_intact(folder: Path) -> None:
    """Record a directory as intact right after its manifest was made, so that the next check need not read it."""
    _cache_result(folder, _hash_metadata(folder, _read_json(_metadata_path(folder, "json")) or {}), [])


def set_file_times(folder: Path, time_s: int) -> None:
    """Give all files of an intact directory one time of modification."""
    # Releases that came in pieces share files, so another one may have changed their times.
    is_done = folder.stat().st_mtime == time_s and not files.is_file(folder / PIECES)
    if not is_done and find_damaged_files(folder) == []:
        touch_tree(folder, time_s)
        mark_intact(folder)


def _cache_result(folder: Path, signature: str, names: list[str]) -> None:
    # On a full disk the result is not cached, which only makes the next check slower.
    with suppress(OSError):
        files.replace(
            _metadata_path(folder, "checked"), json.dumps({"signature": signature, "damaged": names}), 0o600
        )


def is_live(folder: Path) -> bool:
    """Return whether a directory is in use.

    That is the case if it is the live release (the one that the application runs), or if that release links into it.
    """
    # The link to the live release is in the application's folder, two levels up.
    live_dirs = _link_targets(folder.parent.parent)
    linked_paths = (path for live_dir in live_dirs for path in _link_targets(live_dir))
    return folder in live_dirs or any(path.parent == folder for path in linked_paths)


def find_missing_links(folder: Path, dependencies_dir: str) -> list[Path]:
    """Return the subdirectories of ``dependencies_dir`` to which a release has no link yet."""
    entries = sorted(Path(dependencies_dir).glob("*")) if dependencies_dir else []
    return [entry for entry in entries if entry.is_dir() and not os.path.lexists(folder / entry.name)]


def state_of(folder: Path, dependencies_dir: str) -> Data:
    """Return whether an unpacked archive is absent or differs from its manifest, and why; {} if it is intact.

    ``dependencies_dir`` holds the unpacked dependencies, or is "". ``folder`` must link to all their subdirectories.

    ``live`` is true in the result if a service runs from the archive. A repair then restarts that service.
    """
    if not files.is_folder(folder):
        return {"state": "absent", "reason": "it is gone", "live": True} if is_live(folder) else {"state": "absent"}
    names = find_damaged_files(folder)
    if names is None:
        return {"state": "differs", "reason": "its files were never checked", "unchecked": True}
    names = names or [entry.name for entry in find_missing_links(folder, dependencies_dir)]
    if not names:
        return {}
    return {"state": "differs", "reason": describe_damage(names), "live": is_live(folder)}


def describe_damage(names: list[str]) -> str:
    """Return a short text that names the first few damaged files."""
    name_list = ", ".join(ascii(name[-80:]) for name in names[:MAX_NAMES_SHOWN])
    rest_note = f" and {len(names) - MAX_NAMES_SHOWN} more" if len(names) > MAX_NAMES_SHOWN else ""
    return f"damaged or missing: {name_list}{rest_note}"


def _link_targets(folder: Path) -> list[Path]:
    return [entry.readlink() for entry in folder.glob("*") if entry.is_symlink()]


def _metadata_path(folder: Path, suffix: str) -> Path:
    return folder.parent / MANIFESTS / f"{folder.name}.{suffix}"


def _read_json(path: Path) -> Data | None:
    try:
        return dict(json.loads(path.read_text()))
    except (FileNotFoundError, ValueError):
        return None


def _describe_entry(path: Path) -> str:
    """Return the kind, mode and digest of a path; "" if it is missing or unreadable."""
    try:
        mode = path.lstat().st_mode
        if stat.S_ISLNK(mode):
            return files.link_mark(str(path.readlink()))
        if not stat.S_ISREG(mode):
            return f"{mode:o}"
        with path.open("rb") as file:
            return f"{mode:o} {hashlib.file_digest(file, 'sha256').hexdigest()}"
    except OSError:
        return ""


def _hash_metadata(folder: Path, names: Iterable[str]) -> str:
    """Return a hash that changes whenever the named files or their manifest change, or the machine reboots.

    It uses ctime, which no program can set back.
    """
    digest = hashlib.sha256(BOOT_ID.read_bytes())
    for path in (str(_metadata_path(folder, "json")), *(f"{folder}/{name}" for name in names)):
        with suppress(OSError):
            status = os.lstat(path)
            digest.update(f"{status.st_ino} {status.st_size} {status.st_ctime_ns}".encode())
        digest.update(b"\n")
    return digest.hexdigest()
