"""Whose a lab is: it belongs to the folder of its cluster file, whatever the cluster is called."""

import json
from pathlib import Path

from holdfast.lab import namespaces
from holdfast.lab.computer import LABS
from holdfast.lab.plan import TOPOLOGY, LabError, Topology, short_hash

# The key of a lab's note, `lab.json`, that holds the folder.
FOLDER = "folder"


def lab_name(cluster: str, folder: Path, authorized_key: str) -> str:
    """Return the name of a folder's lab: of the one that is there, else of the one that would be made.

    A lab whose folder is gone, because it was moved, belongs to the folder whose key opens its machines.
    """
    try:
        found = [place.name for place in sorted(LABS.glob("*")) if _belongs(place, folder, authorized_key)]
    except PermissionError:
        # Only root sees labs, and only root has any.
        found = []
    return found[0] if found else f"{cluster}-{short_hash(str(folder))}"


def reached_from_outside(folder: Path) -> bool:
    """Return whether a folder's lab plays a provider, so that its machines are reached at their public addresses.

    Raises LabError unless this thread is in its outside: from anywhere else they lead to whoever really has them.
    """
    lab = lab_name("", folder, "")
    if topology_of(lab) is Topology.PLAIN:
        return False
    if not namespaces.is_current(namespaces.outside(lab)):
        raise LabError(
            "the lab of this folder plays a provider, and only its outside reaches it: "
            "run this command in the shell that `holdfast lab outside` opens"
        )
    return True


def folder_of(place: Path) -> str:
    """Return the folder that a lab's directory belongs to, "" when it is not known."""
    return _noted(place, FOLDER)


def topology_of(lab: str) -> Topology:
    """Return the topology that a lab was made with; the plain one when there is no such lab."""
    return Topology(_noted(LABS / lab, TOPOLOGY) or Topology.PLAIN)


def _noted(place: Path, key: str) -> str:
    try:
        return str(json.loads((place / "lab.json").read_text()).get(key, ""))
    except (FileNotFoundError, PermissionError, ValueError):
        return ""


def _belongs(place: Path, folder: Path, authorized_key: str) -> bool:
    owner = folder_of(place)
    if owner and Path(owner).is_dir():
        return owner == str(folder)
    texts = (path.read_text() for path in place.glob("machines/*/upper/root/.ssh/authorized_keys"))
    return bool(authorized_key) and any(authorized_key in text.splitlines() for text in texts)
