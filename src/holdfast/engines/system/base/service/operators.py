"""base-operators check|settle USER LIST: restrict SSH logins to the listed keys.

LIST is a file of public keys. `settle` copies it to the authorized_keys of USER, and `check` tests whether the two
agree. authorized_keys is not an ordinary managed file, because an apply deletes managed files that are no longer
needed. Removing `ssh.operators` from the cluster file would then lock everybody out.
"""

import os
import pwd
import sys
from pathlib import Path

from holdfast.host import files

# Debian's sshd reads both of these files.
KEYS_FILE, LEGACY_KEYS_FILE = "authorized_keys", "authorized_keys2"
# Removed keys are saved in this file, which sshd does not read.
REMOVED_KEYS_FILE = "removed_keys"


def read_keys(path: Path) -> list[str]:
    """Return the key lines of a file, without comments and blank lines."""
    lines = path.read_text(errors="replace").splitlines() if path.exists() else []
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


def find_unlisted_keys(ssh_dir: Path, allowed_keys: list[str]) -> list[str]:
    """Return the lines of the authorized_keys files whose key is not in ``allowed_keys``."""
    key_blobs = {line.split()[1] for line in allowed_keys}
    return [
        line
        for name in (KEYS_FILE, LEGACY_KEYS_FILE)
        for line in read_keys(ssh_dir / name)
        if key_blobs.isdisjoint(line.split())
    ]


def has_only_allowed_keys(ssh_dir: Path, allowed_keys: list[str]) -> bool:
    """Return whether exactly the allowed keys may log in."""
    return read_keys(ssh_dir / KEYS_FILE) == allowed_keys and not read_keys(ssh_dir / LEGACY_KEYS_FILE)


def authorize_only(ssh_dir: Path, allowed_keys: list[str]) -> None:
    """Authorize exactly the allowed keys. A full disk or a power cut leaves either the old file or the new one."""
    ssh_dir.mkdir(mode=0o700, exist_ok=True)
    removed_keys = [*read_keys(ssh_dir / REMOVED_KEYS_FILE), *find_unlisted_keys(ssh_dir, allowed_keys)]
    files.replace(ssh_dir / REMOVED_KEYS_FILE, "".join(f"{line}\n" for line in removed_keys), 0o600)
    header = "# Written by Holdfast from ssh.operators. The next apply removes all other keys."
    files.replace(ssh_dir / KEYS_FILE, "".join(f"{line}\n" for line in (header, *allowed_keys)), 0o600)
    files.remove(ssh_dir / LEGACY_KEYS_FILE)


def main(verb: str, user_name: str, list_file: str) -> None:
    """Print the unlisted keys, and remove them if ``verb`` is "settle". Exit with 0 if only listed keys remain."""
    allowed_keys, user = read_keys(Path(list_file)), pwd.getpwnam(user_name)
    if not allowed_keys:
        sys.exit(f"{list_file} has no key")
    # Drop root privileges, because the user's home may contain links to other users' files.
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.umask(0o077)
    ssh_dir = Path(user.pw_dir, ".ssh").resolve()
    if unlisted_keys := find_unlisted_keys(ssh_dir, allowed_keys):
        # The last word of a key's line usually names its owner. It is untrusted, so it is shortened and escaped.
        owners = [ascii(line.split()[-1][-40:]) for line in unlisted_keys]
        print(f"removes the keys of {', '.join(owners)}")
    if verb == "settle":
        authorize_only(ssh_dir, allowed_keys)
    sys.exit(0 if has_only_allowed_keys(ssh_dir, allowed_keys) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
