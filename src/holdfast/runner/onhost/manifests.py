"""Whether an unpacked archive still has the files that it came with.

Its manifest lies beside it, with the mode and SHA-256 of every file. Files are read again only when stat(2) says that
one has changed, or after a boot: what a power cut tears keeps its times. Files that came later are nobody's concern
here; systemd makes mount points in a release.
"""

import hashlib
import json
import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.runner.onhost.pieces import BUNDLES
from holdfast.runner.onhost.protocol import Data

MANIFESTS = ".manifests"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
NAMES_SHOWN = 3


def manifest_of(folder: Path) -> dict[str, str]:
    """Return what each name in a directory is. Bundles are only kept there for the next release."""
    paths = (Path(place, name) for place, folders, others in os.walk(folder) for name in (*folders, *others))
    names = sorted(str(path.relative_to(folder)) for path in paths)
    return {name: _described(folder / name) for name in names if not f"{name}/".startswith(BUNDLES)}


def keep(folder: Path, manifest: Mapping[str, str]) -> None:
    """Write down what a directory has to be."""
    files.replace(_place(folder, "json"), json.dumps(manifest), 0o600)


def forget(folder: Path) -> None:
    """Remove what is written down of a directory."""
    for kind in ("json", "checked"):
        files.remove(_place(folder, kind))


def damaged(folder: Path) -> list[str] | None:
    """Return the names that are missing or other than they came; None for a directory without a manifest."""
    manifest = _read(_place(folder, "json"))
    if manifest is None:
        return None
    # Before anything is read: what changes meanwhile is read again the next time.
    signature = _signature(folder, manifest)
    checked = _read(_place(folder, "checked")) or {}
    if checked.get("signature") == signature:
        return list(checked["damaged"])
    names = [name for name, wanted in manifest.items() if _described(folder / name) != wanted]
    _note(folder, signature, names)
    return names


def note_sound(folder: Path) -> None:
    """Spare the next look reading a directory whose manifest was made of it just now."""
    _note(folder, _signature(folder, _read(_place(folder, "json")) or {}), [])


def _note(folder: Path, signature: str, names: list[str]) -> None:
    # A full disk only makes the next look slower.
    with suppress(OSError):
        files.replace(_place(folder, "checked"), json.dumps({"signature": signature, "damaged": names}), 0o600)


def is_live(folder: Path) -> bool:
    """Return whether a link in the home of all releases leads to a directory, or to one that has links into it."""
    linked = _targets(folder.parent.parent)
    return folder in linked or any(folder == inner.parent for each in linked for inner in _targets(each))


def lacking_links(folder: Path, beside: str) -> list[Path]:
    """Return the directories of ``beside`` for which a release has nothing of that name."""
    there = sorted(Path(beside).glob("*")) if beside else []
    return [each for each in there if each.is_dir() and not os.path.lexists(folder / each.name)]


def state_of(folder: Path, beside: str) -> Data:
    """Return the state of an archive as a look tells it; ``live``: something runs from it that a repair restarts."""
    if not files.is_folder(folder):
        return {"state": "absent"} | ({"why": "it is gone", "live": True} if is_live(folder) else {})
    names = damaged(folder)
    if names is None:
        return {"state": "differs", "why": "its files were never checked", "unchecked": True}
    names = names or [each.name for each in lacking_links(folder, beside)]
    if not names:
        return {}
    shown = ", ".join(ascii(name[-80:]) for name in names[:NAMES_SHOWN])
    more = f" and {len(names) - NAMES_SHOWN} more" if names[NAMES_SHOWN:] else ""
    return {"state": "differs", "why": f"damaged or missing: {shown}{more}", "live": is_live(folder)}


def _targets(folder: Path) -> list[Path]:
    return [each.readlink() for each in folder.glob("*") if each.is_symlink()]


def _place(folder: Path, kind: str) -> Path:
    return folder.parent / MANIFESTS / f"{folder.name}.{kind}"


def _read(path: Path) -> Data | None:
    try:
        return dict(json.loads(path.read_text()))
    except (FileNotFoundError, ValueError):
        return None


def _described(path: Path) -> str:
    """Return kind, mode and content of what is at a path; "" when it is missing or cannot be read."""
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


def _signature(folder: Path, names: Iterable[str]) -> str:
    """Return what changes with these files or their manifest, and with a boot. Nobody can set a ctime back."""
    whole = hashlib.sha256(BOOT_ID.read_bytes())
    for path in (str(_place(folder, "json")), *(f"{folder}/{name}" for name in names)):
        with suppress(OSError):
            found = os.lstat(path)
            whole.update(f"{found.st_ino} {found.st_size} {found.st_ctime_ns}".encode())
        whole.update(b"\n")
    return whole.hexdigest()
