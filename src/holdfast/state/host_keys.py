"""Record the servers' SSH host keys beside the cluster file, so that a new folder accepts no others.

The keys in the state folder take precedence, because `holdfast join` keeps them up to date from the sealed state.
"""

import json
from pathlib import Path

from holdfast.common.errors import UsageError
from holdfast.config.errors import SourceError
from holdfast.config.load import HOST_KEYS_FILE
from holdfast.config.sources.named_paths import read_named_file
from holdfast.config.spec import Spec
from holdfast.host import files
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state.lab_state import HOST_KEYS, has_lab
from holdfast.state.vault import FOLDER


def read_recorded_keys(cluster_file: Path) -> dict[str, str]:
    """Return the recorded host keys by address. Raises UsageError."""
    path = cluster_file.resolve().with_name(HOST_KEYS_FILE)
    if not path.exists():
        return {}
    try:
        text = read_named_file(path.parent, path.name)
        return {address: key.strip() for address, key in json.loads(text).items()}
    except SourceError as error:
        raise UsageError(f"{path} {error.message}: restore it from git") from None
    except (ValueError, AttributeError):
        raise UsageError(f"{path} does not map addresses to SSH host keys: restore it from git") from None


def record_host_keys(cluster_file: Path, spec: Spec) -> str:
    """Bring the record up to date, unless the hosts are a lab's. Return a notice if it has changed, or else ""."""
    project = cluster_file.resolve().parent
    if has_lab(project / FOLDER):
        return ""
    known_keys, recorded_keys = KnownKeys(project / FOLDER / HOST_KEYS), read_recorded_keys(cluster_file)
    addresses = (host.address for host in spec.hosts)
    keys = {address: key for address in addresses if (key := known_keys.get(address) or recorded_keys.get(address))}
    if keys == recorded_keys:
        return ""
    try:
        files.replace(project / HOST_KEYS_FILE, json.dumps(keys, indent=1, sort_keys=True) + "\n")
    except OSError as error:
        # A read-only checkout must not stop a repair of the cluster.
        return f"the servers' SSH host keys could not be recorded in {HOST_KEYS_FILE}: {error.strerror}"
    return f"recorded the servers' SSH host keys in {HOST_KEYS_FILE}: commit it with {cluster_file.name}"
