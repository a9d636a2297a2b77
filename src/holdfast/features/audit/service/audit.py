"""Collect a server's facts for a security audit. This module changes nothing and reveals no secret."""

import base64
import hashlib
import os
import pwd
import re
import stat
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from holdfast.core.service.processes import run
from holdfast.core.service.protocol import Data, Helper
from holdfast.core.service.users import user_name
from holdfast.host.errors import HostError
from holdfast.host.files import open_for_reading

# The folders that are searched for private keys. Services' folders are left out because other users cannot read
# them. Applications' sources are left out because they contain test keys.
KEY_FOLDERS = ("/etc", "/home", "/root", "/srv", "/usr/local/etc", "/var/backups", "/var/lib/holdfast")
KEY_FILE_NAME = re.compile(r"(^id_\w+|\.key|\.pem|_key)$")
PRIVATE_KEY_HEADER = re.compile(rb"^-----BEGIN [A-Z ]*PRIVATE KEY-----", re.MULTILINE)
KEY_MAX_BYTES, SEARCH_TIMEOUT_S = 100_000, 5.0
SHADOW, APT_LISTS = Path("/etc/shadow"), Path("/var/lib/apt/lists")
NON_LOGIN_SHELLS = ("nologin", "false", "sync")
KEY_KINDS = ("ssh-", "ecdsa-", "sk-")
# The format in which dpkg-query lists each package.
DPKG_FORMAT = "${db:Status-Abbrev}\t${source:Package}\t${source:Version}\t${Package}\t${Version}\n"
# The commands whose output the audit needs. sshd is asked for the settings of one example connection by root, because
# `Match` blocks can change the settings for each connection.
COMMANDS = {
    "ssh": ("/usr/sbin/sshd", "-T", "-C", "user=root,host=visitor.invalid,addr=192.0.2.1"),
    "sockets": ("ss", "-Hltunp"),
    "packages": ("dpkg-query", "-W", "-f", DPKG_FORMAT),
    "updates": ("apt-get", "-s", "dist-upgrade"),
    "debians": ("apt", "list", "?narrow(?installed,?origin(^Debian$))"),
}
# apt takes seconds, and much longer on a busy server.
TIMEOUT_S = 200.0


class AuditRequest(TypedDict):
    """The paths of the files that hold secrets."""

    secrets: Sequence[str]


AUDIT = Helper[AuditRequest](__name__)


def answer(request: AuditRequest) -> Data:
    """Return the listening ports, login accounts, world-readable secrets and installed packages.

    The request's ``secrets`` lists the paths of files that hold secrets. The answer includes:
    - ``failed``: the error message of each command that failed.
    - ``open_keys``: the paths of world-readable private keys.
    - ``searched``: whether the search for those keys finished in time.
    - ``lists_s``: the Unix time of apt's newest package list.
    - ``debians``: the installed packages that come from Debian itself.
    """
    with ThreadPoolExecutor(max_workers=2) as pool:
        futures = {name: pool.submit(run, argv, TIMEOUT_S) for name, argv in COMMANDS.items()}
        keys, is_complete = find_readable_keys()
        results = {name: future.result() for name, future in futures.items()}
    lines = {name: result.stdout.splitlines() for name, result in results.items()}
    ssh_settings = (line.partition(" ") for line in lines["ssh"])
    # Newer versions of sshd print the names of settings in mixed case.
    ssh = {name.lower(): value for name, _, value in ssh_settings if value}
    return {
        "failed": {name: result.failure for name, result in results.items() if result.exit_code},
        "listening": parse_listeners(lines["sockets"]),
        "ssh": ssh,
        "secrets": {path: access for path in request["secrets"] if (access := read_permissions(Path(path)))},
        "open_keys": keys,
        "searched": is_complete,
        "accounts": list_login_accounts(ssh.get("authorizedkeysfile", ".ssh/authorized_keys").split()),
        "packages": parse_packages(lines["packages"]),
        "kernel": os.uname().release,
        "lists_s": apt_lists_time_s(),
        "updates": [line for line in lines["updates"] if line.startswith("Inst ")],
        "debians": [line.partition("/")[0] for line in lines["debians"] if "/" in line],
    }


def parse_listeners(sockets: list[str]) -> list[Data]:
    """Return the protocol, port and program of each non-loopback socket in the output of `ss`."""
    listeners = []
    for line in sockets:
        protocol, _state, _recv_queue, _send_queue, local, _peer, *processes = line.split(maxsplit=6)
        address, _, port = local.rpartition(":")
        if not address.startswith(("127.", "[::1]", "[::ffff:127.")) and not address.endswith("%lo"):
            program = re.search(r'\(\("([^"]*)"', "".join(processes))
            listener = {"protocol": protocol, "port": int(port), "program": program.group(1) if program else ""}
            if listener not in listeners:
                listeners.append(listener)
    return listeners


def read_permissions(path: Path) -> Data:
    """Return a file's owner and mode, and whether it is world-readable; {} if it does not exist."""
    try:
        status = path.stat()
    except OSError:
        return {}
    mode = stat.S_IMODE(status.st_mode)
    is_reachable = all(parent.stat().st_mode & stat.S_IXOTH for parent in path.parents)
    return {"owner": user_name(status.st_uid), "mode": mode, "open": bool(mode & stat.S_IROTH) and is_reachable}


def find_readable_keys() -> tuple[list[str], bool]:
    """Return the world-readable private keys, and whether the search finished in time."""
    deadline_s = time.monotonic() + SEARCH_TIMEOUT_S
    keys = []
    for path in find_readable_files():
        if KEY_FILE_NAME.search(path.name) and is_private_key(path):
            keys.append(str(path))
        if time.monotonic() > deadline_s:
            return keys, False
    return keys, True


def find_readable_files() -> Iterator[Path]:
    """Yield small world-readable files in folders that any user can enter."""
    for top in KEY_FOLDERS:
        for folder, subfolders, names in os.walk(top):
            if not os.lstat(folder).st_mode & stat.S_IXOTH:
                subfolders.clear()
                continue
            for name in names:
                with suppress(OSError):
                    status = Path(folder, name).lstat()
                    is_readable = stat.S_ISREG(status.st_mode) and status.st_mode & stat.S_IROTH
                    if is_readable and status.st_size < KEY_MAX_BYTES:
                        yield Path(folder, name)


def is_private_key(path: Path) -> bool:
    """Return whether a file holds a private key; its content is never reported."""
    with suppress(OSError, HostError), open_for_reading(path) as file:
        return PRIVATE_KEY_HEADER.search(file.read(KEY_MAX_BYTES)) is not None
    return False


def list_login_accounts(key_files: list[str]) -> list[Data]:
    """Return the login accounts: users with UID 0, and users who can open a shell with a password or key."""
    passwords = dict(line.split(":")[:2] for line in SHADOW.read_text().splitlines() if ":" in line)
    logins = []
    for user in pwd.getpwall():
        is_superuser = user.pw_uid == 0
        if Path(user.pw_shell).name in NON_LOGIN_SHELLS and not is_superuser:
            continue
        # Report only whether there is a password, and whether it is empty.
        password_hash = passwords.get(user.pw_name, "*")
        keys = [key for name in key_files for key in read_authorized_keys(authorized_keys_path(name, user))]
        has_password = not password_hash.startswith(("!", "*"))
        if has_password or keys or is_superuser:
            credentials = {"password": has_password, "no_password": not password_hash, "keys": keys}
            logins.append({"user": user.pw_name, "uid": user.pw_uid} | credentials)
    return logins


def authorized_keys_path(name: str, user: pwd.struct_passwd) -> Path:
    """Return the file that sshd reads for a user (AuthorizedKeysFile in sshd_config(5))."""
    tokens = {"%%": "%", "%h": user.pw_dir, "%u": user.pw_name, "%U": str(user.pw_uid)}
    return Path(user.pw_dir, re.sub("%.", lambda match: tokens.get(match.group(), match.group()), name))


def read_authorized_keys(path: Path) -> list[Data]:
    """Return the kind, length, fingerprint and comment of each key in an authorized_keys file."""
    with suppress(OSError, HostError), open_for_reading(path) as file:
        lines = file.read(2**20).decode(errors="replace").splitlines()
        return [key for line in lines if (key := parse_authorized_key(line))]
    return []


def parse_authorized_key(line: str) -> Data:
    """Return the key in one line of authorized_keys; {} for a comment or an invalid line."""
    fields = line.split()
    kind_index = next((index for index, field in enumerate(fields[:-1]) if field.startswith(KEY_KINDS)), -1)
    if kind_index < 0 or line.lstrip().startswith("#"):
        return {}
    try:
        blob = base64.b64decode(fields[kind_index + 1], validate=True)
    except ValueError:
        return {}
    digest = base64.b64encode(hashlib.sha256(blob).digest()).decode().rstrip("=")
    kind, comment = fields[kind_index], " ".join(fields[kind_index + 2 :])
    return {"kind": kind, "bits": rsa_bits(blob), "fingerprint": f"SHA256:{digest}", "comment": comment[:100]}


def rsa_bits(blob: bytes) -> int:
    """Return the length of an RSA key in bits; 0 for other keys, whose kind implies their length."""
    # An RSA key has three fields, each preceded by its length: kind, exponent and modulus (RFC 4253).
    fields = []
    while len(blob) >= 4:
        size = int.from_bytes(blob[:4])
        fields.append(blob[4 : 4 + size])
        blob = blob[4 + size :]
    return int.from_bytes(fields[2]).bit_length() if len(fields) == 3 and fields[0] == b"ssh-rsa" else 0


def parse_packages(lines: list[str]) -> list[Data]:
    """Return the installed packages, each with its source package."""
    names = ("source", "source_version", "name", "version")
    rows = (line.split("\t") for line in lines)
    # The second letter of the status is "i" for an installed package.
    return [dict(zip(names, fields, strict=True)) for status, *fields in rows if status[1:2] == "i"]


def apt_lists_time_s() -> float:
    """Return the Unix time at which apt's newest package list was published, or 0 if there is no list."""
    with suppress(OSError):
        return max((path.stat().st_mtime for path in APT_LISTS.glob("*Release")), default=0.0)
    return 0.0
