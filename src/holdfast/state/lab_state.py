"""Keep the state of a lab (local test machines) apart from the state of real servers.

A state folder (``.holdfast``) belongs to a lab while it holds the lab's SSH key. In addition, every run in the
history records whether its hosts were lab machines. The history thus identifies a lab's state even if it was
fetched with ``holdfast join``.
"""

from pathlib import Path

from holdfast.common.errors import UsageError
from holdfast.host import files
from holdfast.state.folder import claim, vault_lock
from holdfast.state.history import read_json
from holdfast.state.origin import IGNORE_FILE
from holdfast.state.vault import LAB_KEY_FILE, make_private_folder

# The files that hold the servers' SSH host keys, and the layout (which members run on which hosts).
HOST_KEYS, LAYOUT = "known_hosts.json", "layout.json"
# The password that `holdfast init` has put before installers. It belongs to the cluster file, and outlives a lab.
INSTALLER_PASSWORD = "installer-password"  # noqa: S105 (a file's name)
# The subfolder into which the state of a removed lab is moved.
FORMER_LAB = "former-lab"
LAB_COPY_HINT = "a lab needs a folder of its own. Create one with holdfast lab copy FOLDER"
# These commands only observe, so their runs do not count as changes to real servers.
_OBSERVING_VERBS = ("audit", "drill", "load", "prove")
# These folders stay when a lab is removed: reports hold no secret and are never deployed.
_KEPT_FOLDERS = ("runs", FORMER_LAB)


def has_lab(folder: Path) -> bool:
    """Return whether a lab was started with a state folder, and not removed since."""
    return (folder / LAB_KEY_FILE).exists()


def has_changed_real_servers(folder: Path) -> bool:
    """Return whether the history in a state folder shows that real servers were changed."""
    runs = filter(None, map(read_json, folder.glob("runs/*/run.json")))
    return any(not run.get("lab") and run.get("verb") not in _OBSERVING_VERBS for run in runs)


def knows_real_servers(folder: Path) -> bool:
    """Return whether a state folder has host keys, a layout or a history of real servers."""
    knows_hosts = (folder / HOST_KEYS).exists() or (folder / LAYOUT).exists()
    return (knows_hosts and not has_lab(folder)) or has_changed_real_servers(folder)


def is_left_by_lab(folder: Path) -> bool:
    """Return whether a state folder still has the secrets of a removed lab, as Holdfast 1.0.0 left them behind."""
    if has_lab(folder) or (folder / LAYOUT).exists() or not (folder / "ca.crt").exists():
        return False
    return any(folder.glob("runs/*/run.json")) and not has_changed_real_servers(folder)


def refuse_real_state(folder: Path) -> None:
    """Raise UsageError if a lab would use the state of real servers."""
    if knows_real_servers(folder):
        first_step = "first run holdfast lab down (that state is kept); " if has_lab(folder) else ""
        raise UsageError(f"{folder} holds the state of real servers: {first_step}{LAB_COPY_HINT}")


def refuse_lab_state(folder: Path) -> None:
    """Raise UsageError if real servers would get the secrets and releases of a lab."""
    if is_left_by_lab(folder):
        raise UsageError(f"{folder} still holds the secrets of a former lab: holdfast lab down sets them aside")


def retire_lab_state(folder: Path) -> bool:
    """Move the state of a removed lab into `FORMER_LAB`, and return whether there was any.

    The state of real servers is not moved, even if Holdfast 1.0.0 has started a lab with it.
    """
    key = folder / LAB_KEY_FILE
    if not has_lab(folder) and not is_left_by_lab(folder):
        return False
    claim(folder)
    kept_names = [*_KEPT_FOLDERS, IGNORE_FILE, INSTALLER_PASSWORD, key.parent.name]
    kept_names += (path.name for path in folder.glob("*.lock"))
    if not has_lab(folder):
        # The lab was removed earlier, so any stored host keys belong to real servers.
        kept_names.append(HOST_KEYS)
    is_real = has_changed_real_servers(folder)
    with vault_lock(folder):
        entries = [] if is_real else [path for path in folder.resolve().iterdir() if path.name not in kept_names]
        # A lab's state is recognized by ca.crt and the SSH key. They are taken away last, so that the command still
        # recognizes the state if it is interrupted and repeated.
        for path in sorted(entries, key=lambda path: path.name == "ca.crt"):
            target = path.parent / FORMER_LAB / path.name
            make_private_folder(target.parent)
            files.remove(target)
            files.move(path, target)
    files.remove(key.parent.resolve() / key.name)
    return bool(entries)
