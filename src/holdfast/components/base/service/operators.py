#!/usr/bin/python3 -Es
"""Who may log in: base-operators check|settle USER LIST

The user's authorized_keys becomes a copy of the list. It is no file of the design: those are removed when the design
gives them up, and then nobody could log in.
"""

import os
import pwd
import sys
from pathlib import Path

from holdfast.host import files

# Debian's sshd reads both.
KEYS, MORE_KEYS = "authorized_keys", "authorized_keys2"
# sshd does not read this one.
REMOVED = "removed_keys"


def keys_in(path: Path) -> list[str]:
    """Return the lines of a file that let somebody in."""
    lines = path.read_text(errors="replace").splitlines() if path.exists() else []
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


def unlisted(folder: Path, wanted: list[str]) -> list[str]:
    """Return the lines with keys that are not wanted."""
    data = {line.split()[1] for line in wanted}
    return [line for name in (KEYS, MORE_KEYS) for line in keys_in(folder / name) if data.isdisjoint(line.split())]


def is_settled(folder: Path, wanted: list[str]) -> bool:
    """Tell whether exactly the wanted keys may log in."""
    return keys_in(folder / KEYS) == wanted and not keys_in(folder / MORE_KEYS)


def settle(folder: Path, wanted: list[str]) -> None:
    """Let exactly the wanted keys in. A full disk or a power cut leaves the old file or the new one."""
    folder.mkdir(mode=0o700, exist_ok=True)
    removed = [*keys_in(folder / REMOVED), *unlisted(folder, wanted)]
    files.replace(folder / REMOVED, "".join(f"{line}\n" for line in removed), 0o600)
    head = "# Written by Holdfast from ssh.operators. The next apply removes all other keys."
    files.replace(folder / KEYS, "".join(f"{line}\n" for line in (head, *wanted)), 0o600)
    files.remove(folder / MORE_KEYS)


def main(verb: str, name: str, source: str) -> None:
    """Do what the words ask for; the exit code of `check` is the answer."""
    wanted, user = keys_in(Path(source)), pwd.getpwnam(name)
    if not wanted:
        sys.exit(f"{source} has no key")
    # Root must not follow a link in somebody's home.
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.umask(0o077)
    folder = Path(user.pw_dir, ".ssh").resolve()
    if others := unlisted(folder, wanted):
        print(f"removes the keys of {', '.join(ascii(line.split()[-1][-40:]) for line in others)}")
    if verb == "settle":
        settle(folder, wanted)
    sys.exit(0 if is_settled(folder, wanted) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
