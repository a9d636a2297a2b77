"""Lab ownership: a lab belongs to the folder of its cluster file, regardless of the cluster's name."""

import json
from pathlib import Path

from holdfast.testing.lab import namespaces
from holdfast.testing.lab.computer import LABS
from holdfast.testing.lab.plan import TOPOLOGY_KEY, LabError, Topology, short_hash

# The field of a lab's state file, `lab.json`, that names the owning folder.
FOLDER_KEY = "folder"


def lab_name(cluster: str, folder: Path, authorized_key: str) -> str:
    """Return the name of a folder's existing lab, or else the name that a new lab would get.

    ``authorized_key`` is the folder's public SSH key. If the folder recorded for a lab no longer exists, for example
    because it was moved, the lab belongs to the folder whose SSH key is authorized on the lab's machines.
    """
    try:
        names = [lab_dir.name for lab_dir in sorted(LABS.glob("*")) if _belongs_to(lab_dir, folder, authorized_key)]
    except PermissionError:
        # Only root can list or create labs, so this user has none.
        names = []
    return names[0] if names else f"{cluster}-{short_hash(str(folder))}"


def uses_public_addresses(folder: Path) -> bool:
    """Return whether a folder's lab simulates a provider, so that its machines are reached at public addresses.

    For such a lab, raises LabError unless this thread is in the lab's outside network (see
    `testing/lab/namespaces.py`). Anywhere else, those addresses would reach real hosts on the internet.
    """
    lab = lab_name(cluster="", folder=folder, authorized_key="")
    if read_topology(lab) is Topology.PLAIN:
        return False
    if not namespaces.is_current(namespaces.outside_namespace(lab)):
        raise LabError(
            "the lab of this folder simulates a provider, and is reachable only from its outside network: "
            "run this command in the shell that `holdfast lab outside` opens"
        )
    return True


def read_owner_folder(lab_dir: Path) -> str:
    """Return the folder that owns a lab, or "" if unknown."""
    return _read_state_value(lab_dir, FOLDER_KEY)


def read_topology(lab: str) -> Topology:
    """Return the topology that a lab was created with, or the plain topology if the lab does not exist."""
    return Topology(_read_state_value(LABS / lab, TOPOLOGY_KEY) or Topology.PLAIN)


def _read_state_value(lab_dir: Path, key: str) -> str:
    try:
        return str(json.loads((lab_dir / "lab.json").read_text()).get(key, ""))
    except (FileNotFoundError, PermissionError, ValueError):
        return ""


def _belongs_to(lab_dir: Path, folder: Path, authorized_key: str) -> bool:
    owner = read_owner_folder(lab_dir)
    if owner and Path(owner).is_dir():
        return owner == str(folder)
    key_lists = (path.read_text() for path in lab_dir.glob("machines/*/upper/root/.ssh/authorized_keys"))
    return bool(authorized_key) and any(authorized_key in text.splitlines() for text in key_lists)
