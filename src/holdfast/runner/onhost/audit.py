"""What a server can tell of its own safety; changes nothing, and tells no secret."""

import base64
import hashlib
import os
import pwd
import re
import stat
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from holdfast.host.errors import Failed
from holdfast.host.files import reading
from holdfast.runner.onhost.processes import run
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.users import user_name

# Where people keep keys. Services have private folders, and sources of applications have keys for their own tests.
KEY_FOLDERS = ("/etc", "/home", "/root", "/srv", "/usr/local/etc", "/var/backups", "/var/lib/holdfast")
KEY_NAME = re.compile(r"(^id_\w+|\.key|\.pem|_key)$")
PRIVATE = re.compile(rb"^-----BEGIN [A-Z ]*PRIVATE KEY-----", re.MULTILINE)
KEY_MAX_BYTES, SEARCH_S = 100_000, 5.0
SHADOW, LISTS = Path("/etc/shadow"), Path("/var/lib/apt/lists")
NO_SHELLS = ("nologin", "false", "sync")
KEY_KINDS = ("ssh-", "ecdsa-", "sk-")
# What is asked of others. sshd answers for one visitor, as blocks `Match` may make exceptions: here for root.
FORM = "${db:Status-Abbrev}\t${source:Package}\t${source:Version}\t${Package}\t${Version}\n"
QUESTIONS = {
    "ssh": ("/usr/sbin/sshd", "-T", "-C", "user=root,host=visitor.invalid,addr=192.0.2.1"),
    "sockets": ("ss", "-Hltunp"),
    "packages": ("dpkg-query", "-W", "-f", FORM),
    "updates": ("apt-get", "-s", "dist-upgrade"),
    "debians": ("apt", "list", "?narrow(?installed,?origin(^Debian$))"),
}
# apt takes seconds, and much longer on a busy server.
TIMEOUT_S = 200.0


def answer(request: Data) -> Data:
    """Return what listens, who may log in, which files others can read, and which packages there are.

    ``secrets``: paths of files that hold some. ``failed``: by question, why nobody answered.
    """
    with ThreadPoolExecutor(max_workers=2) as pool:
        asked = {name: pool.submit(run, argv, TIMEOUT_S) for name, argv in QUESTIONS.items()}
        keys, whole = open_keys()
        said = {name: each.result() for name, each in asked.items()}
    lines = {name: each.stdout.splitlines() for name, each in said.items()}
    ssh = dict(line.split(" ", 1) for line in lines["ssh"] if " " in line)
    return {
        "failed": {name: each.failure for name, each in said.items() if each.exit_code},
        "listening": listening(lines["sockets"]),
        "ssh": ssh,
        "secrets": {path: found for path in request["secrets"] if (found := owned(Path(path)))},
        "open_keys": keys,
        "searched": whole,
        "accounts": accounts(ssh.get("authorizedkeysfile", ".ssh/authorized_keys").split()),
        "packages": packages(lines["packages"]),
        "kernel": os.uname().release,
        "lists_s": lists_s(),
        "updates": [line for line in lines["updates"] if line.startswith("Inst ")],
        "debians": [line.partition("/")[0] for line in lines["debians"] if "/" in line],
    }


def listening(sockets: list[str]) -> list[Data]:
    """Return what others could reach, as `ss` tells it: protocol, port and program."""
    found = []
    for line in sockets:
        kind, _, _, _, local, _, *users = line.split(maxsplit=6)
        address, _, port = local.rpartition(":")
        if not address.startswith(("127.", "[::1]", "[::ffff:127.")) and not address.endswith("%lo"):
            program = re.search(r'\(\("([^"]*)"', "".join(users))
            each = {"protocol": kind, "port": int(port), "program": program.group(1) if program else ""}
            if each not in found:
                found.append(each)
    return found


def owned(path: Path) -> Data:
    """Return whose a file is, its mode, and whether everybody can read it; {} when it is not there."""
    try:
        found = path.stat()
    except OSError:
        return {}
    mode = stat.S_IMODE(found.st_mode)
    passable = all(each.stat().st_mode & stat.S_IXOTH for each in path.parents)
    return {"owner": user_name(found.st_uid), "mode": mode, "open": bool(mode & stat.S_IROTH) and passable}


def open_keys() -> tuple[list[str], bool]:
    """Return private keys that everybody can read, and whether there was time to look everywhere."""
    end_s, found = time.monotonic() + SEARCH_S, []
    for path in open_files():
        if KEY_NAME.search(path.name) and is_private_key(path):
            found.append(str(path))
        if time.monotonic() > end_s:
            return found, False
    return found, True


def open_files() -> Iterator[Path]:
    """Yield small files that everybody can read, in folders that everybody can enter."""
    for top in KEY_FOLDERS:
        for folder, below, names in os.walk(top):
            if not os.lstat(folder).st_mode & stat.S_IXOTH:
                below.clear()
                continue
            for name in names:
                path = Path(folder, name)
                with suppress(OSError):
                    found = path.lstat()
                    if stat.S_ISREG(found.st_mode) and found.st_mode & stat.S_IROTH and found.st_size < KEY_MAX_BYTES:
                        yield path


def is_private_key(path: Path) -> bool:
    """Return whether a file holds a private key; what it says is told to nobody."""
    with suppress(OSError, Failed), reading(path) as file:
        return PRIVATE.search(file.read(KEY_MAX_BYTES)) is not None
    return False


def accounts(key_files: list[str]) -> list[Data]:
    """Return who may log in: each user with a shell who has a password or keys, and everybody with root's number."""
    passwords = dict(line.split(":")[:2] for line in SHADOW.read_text().splitlines() if ":" in line)
    found = []
    for user in pwd.getpwall():
        if Path(user.pw_shell).name in NO_SHELLS and user.pw_uid:
            continue
        # Of a password only whether there is one, and whether it is empty.
        field = passwords.get(user.pw_name, "*")
        keys = [key for name in key_files for key in authorized(path_of(name, user))]
        ways = {"password": not field.startswith(("!", "*")), "no_password": not field, "keys": keys}
        if any(ways.values()) or not user.pw_uid:
            found.append({"user": user.pw_name, "uid": user.pw_uid} | ways)
    return found


def path_of(name: str, user: pwd.struct_passwd) -> Path:
    """Return the file that sshd reads for a user (AuthorizedKeysFile in sshd_config(5))."""
    signs = {"%%": "%", "%h": user.pw_dir, "%u": user.pw_name, "%U": str(user.pw_uid)}
    return Path(user.pw_dir, re.sub("%.", lambda found: signs.get(found.group(), found.group()), name))


def authorized(path: Path) -> list[Data]:
    """Return the keys of a file: kind, length, fingerprint and comment."""
    with suppress(OSError, Failed), reading(path) as file:
        lines = file.read(2**20).decode(errors="replace").splitlines()
        return [key for line in lines if (key := key_of(line))]
    return []


def key_of(line: str) -> Data:
    """Return what one line of authorized_keys lets in; {} for a remark."""
    words = line.split()
    at = next((index for index, word in enumerate(words[:-1]) if word.startswith(KEY_KINDS)), -1)
    if at < 0 or line.lstrip().startswith("#"):
        return {}
    try:
        blob = base64.b64decode(words[at + 1], validate=True)
    except ValueError:
        return {}
    digest = base64.b64encode(hashlib.sha256(blob).digest()).decode().rstrip("=")
    comment = " ".join(words[at + 2 :])
    return {"kind": words[at], "bits": rsa_bits(blob), "fingerprint": f"SHA256:{digest}", "comment": comment[:100]}


def rsa_bits(blob: bytes) -> int:
    """Return the length of an RSA key; 0 for any other, whose kind says how long it is."""
    fields = []
    while len(blob) >= 4:
        size = struct.unpack(">I", blob[:4])[0]
        fields.append(blob[4 : 4 + size])
        blob = blob[4 + size :]
    return int.from_bytes(fields[2]).bit_length() if len(fields) == 3 and fields[0] == b"ssh-rsa" else 0


def packages(lines: list[str]) -> list[Data]:
    """Return what is installed, and from which source it was built."""
    names = ("source", "source_version", "name", "version")
    rows = (line.split("\t") for line in lines)
    return [dict(zip(names, row[1:], strict=True)) for row in rows if row[0][1:2] == "i"]


def lists_s() -> float:
    """Return of when apt's lists are (files have the time of their server), in seconds since 1970; 0 without any."""
    with suppress(OSError):
        return max((each.stat().st_mtime for each in LISTS.glob("*Release")), default=0.0)
    return 0.0
