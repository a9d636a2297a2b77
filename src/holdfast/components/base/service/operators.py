#!/usr/bin/python3 -Es
"""base-operators check|settle USER LIST: restrict SSH logins to the listed keys.

The user's authorized_keys becomes a copy of the list. It is not a file of the design, because such a file is removed
when the design drops it, and then nobody could log in.
"""

import os
import pwd
import sys
from pathlib import Path

from holdfast.host import files

# Debian's sshd reads both.
KEYS, LEGACY_KEYS = "authorized_keys", "authorized_keys2"
# sshd does not read this one.
REMOVED = "removed_keys"


def read_keys(path: Path) -> list[str]:
    """Return the key lines of a file, without comments and blank lines."""
    lines = path.read_text(errors="replace").splitlines() if path.exists() else []
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


def find_unlisted_keys(folder: Path, allowed: list[str]) -> list[str]:
    """Return the authorized key lines whose key is not in ``allowed``."""
    key_blobs = {line.split()[1] for line in allowed}
    return [
        line
        for name in (KEYS, LEGACY_KEYS)
        for line in read_keys(folder / name)
        if key_blobs.isdisjoint(line.split())
    ]


def has_only_allowed_keys(folder: Path, allowed: list[str]) -> bool:
    """Return whether exactly the allowed keys may log in."""
    return read_keys(folder / KEYS) == allowed and not read_keys(folder / LEGACY_KEYS)


def authorize_only(folder: Path, allowed: list[str]) -> None:
    """Authorize exactly the allowed keys. A full disk or a power cut leaves either the old file or the new one."""
    folder.mkdir(mode=0o700, exist_ok=True)
    removed = [*read_keys(folder / REMOVED), *find_unlisted_keys(folder, allowed)]
    files.replace(folder / REMOVED, "".join(f"{line}\n" for line in removed), 0o600)
    header = "# Written by Holdfast from ssh.operators. The next apply removes all other keys."
    files.replace(folder / KEYS, "".join(f"{line}\n" for line in (header, *allowed)), 0o600)
    files.remove(folder / LEGACY_KEYS)


def main(verb: str, user_name: str, list_file: str) -> None:
    """Run ``check`` or ``authorize_only``. Exit with 0 if exactly the listed keys are authorized."""
    allowed, user = read_keys(Path(list_file)), pwd.getpwnam(user_name)
    if not allowed:
        sys.exit(f"{list_file} has no key")
    # Root must not follow a link in a user's home.
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.umask(0o077)
    folder = Path(user.pw_dir, ".ssh").resolve()
    if unlisted_keys := find_unlisted_keys(folder, allowed):
        print(f"removes the keys of {', '.join(ascii(line.split()[-1][-40:]) for line in unlisted_keys)}")
    if verb == "settle":
        authorize_only(folder, allowed)
    sys.exit(0 if has_only_allowed_keys(folder, allowed) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
