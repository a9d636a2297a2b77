"""Print facts about the server from which a site is imported, as the JSON of `ServerFacts`. Nothing is changed.

Usage: survey FOLDERS, where FOLDERS is a JSON object that maps names to paths.

This program must run even on a Python version that is too old for the import, so that it can report that version.
"""

from __future__ import annotations

import json
import os
import stat
import subprocess
import sys
import time
from pathlib import Path


def survey_folder(path: Path) -> dict[str, object]:
    """Return the `FolderFacts` of a path."""
    if not path.is_dir():
        return {}
    started_s = time.monotonic()
    paths = (f"{parent}/{name}" for parent, folders, names in os.walk(path) for name in (*folders, *names))
    statuses = [status for status in map(_read_status, paths) if status and not stat.S_ISDIR(status.st_mode)]
    regular_files = [status for status in statuses if stat.S_ISREG(status.st_mode)]
    newest_file = max(regular_files, key=lambda status: status.st_mtime, default=None)
    return {
        "path": str(path.resolve()),
        "file_count": len(regular_files),
        "size_bytes": sum(status.st_size for status in regular_files),
        "special_count": len(statuses) - len(regular_files),
        "is_written_by_root": newest_file is not None and newest_file.st_uid == 0,
        "file_system": _read_output("stat", "--file-system", "--format=%T", str(path)).strip(),
        "listing_s": time.monotonic() - started_s,
    }


def _read_status(path: str) -> os.stat_result | None:
    try:
        return os.lstat(path)
    except FileNotFoundError:
        return None


def read_sshd_settings() -> dict[str, str]:
    """Return the SSH server's settings in lower case; {} if they cannot be read."""
    lines = _read_output("sh", "-c", 'PATH="$PATH:/usr/sbin" sshd -T').splitlines()
    settings = (line.lower().partition(" ") for line in lines)
    return {name: value for name, _, value in settings}


def _read_output(*argv: str) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60).stdout


def find_closed_sites() -> dict[str, list[str]]:
    """Map the state folder of each completed import to the database and folders that it has closed to writes."""
    closed_sites = {}
    for record_file in Path("/var/lib/holdfast-cutover").glob("*/record.json"):
        if json.loads(record_file.read_text())["state"] == "committed":
            setup = json.loads(record_file.with_name("setup.json").read_text())
            closed_sites[str(record_file.parent)] = [setup["database"], *setup["sources"]]
    return closed_sites


if __name__ == "__main__":
    facts = {
        "python_version": sys.version_info[:2],
        "has_systemd": Path("/run/systemd/system").is_dir(),
        "is_cluster_host": Path("/usr/local/sbin/holdfast-node").exists(),
        "closed_sites": find_closed_sites(),
        "sshd": read_sshd_settings(),
        "folders": {name: survey_folder(Path(path)) for name, path in json.loads(sys.argv[1]).items()},
    }
    print(json.dumps(facts))
