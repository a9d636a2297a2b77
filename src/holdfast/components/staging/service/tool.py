#!/usr/bin/python3 -Es
"""What root does with a staging copy. Whatever touches files of the copy, or of production, runs as their owner.

tool SETTINGS fill [DUMP…]   replace all that it has; DUMP is the command that prints its database
tool SETTINGS list           as JSON: the digest and size of each file of its code, `before` and `now`
tool SETTINGS send           print the files that standard input names (JSON): in base64, each ending with a line "."
tool SETTINGS note           take the digests on standard input (JSON) for those of `before`; null: the file is gone
"""

import base64
import hashlib
import json
import os
import pwd
import shlex
import socket
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from holdfast.host import commands, disks, files, records
from holdfast.host.errors import Failed
from holdfast.host.packing import despite_deletions
from holdfast.host.waiting import holds_within
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

START_TIMEOUT_S, STOP_TIMEOUT_S = 180.0, 300.0
LINE_BYTES = 3 * 2**16
# Nobody takes such a file, and a sparse one of any size costs nothing to make.
HASHED_BYTES = 2**28
CERTIFICATE = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 3650 -subj /CN=127.0.0.1"
# Exit code 1: a file has changed while it was read.
PACK = "{{ {} --create --hard-dereference --directory={} . || [ $? = 1 ]; }}"


@dataclass(frozen=True, slots=True)
class Settings:
    """``user``, ``folder``, ``state``, ``units``, ``listens``: the copy's. ``load``: makes its database from a dump.

    ``original``, ``release``: production's user and code. ``files``: where production has each of its folders.
    """

    user: str
    folder: Path
    state: Path
    units: tuple[str, ...]
    listens: tuple[tuple[str, int], ...]
    original: str
    release: Path
    files: dict[str, Path]
    files_in_code: bool
    load: tuple[str, ...]

    @property
    def code(self) -> Path:
        """The copy's code."""
        return self.folder / "code"

    @property
    def before(self) -> Path:
        """The digests of the code as it was copied, or promoted last."""
        return self.folder / "before.json"


def as_user(user: str, *argv: str | Path) -> str:
    """Return the shell's words for a command of somebody else."""
    become = ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", "--no-new-privs", "--reset-env")
    return shlex.join((*become, "--", *map(str, argv)))


def shell(own: Settings, line: str) -> str:
    """Return what a line prints; it is cut off when the disk gets too full. Raises Failed."""
    # timeout passes the signal on to all processes of the line.
    argv = ("timeout", "0", "bash", "-o", "pipefail", "-ec", line)
    result = disks.run_backup(argv, DATA_TIMEOUT_S, partial(disks.refuses_copy, own.folder), cwd="/")
    if not result.ok:
        raise Failed(" / ".join(result.stderr.strip().splitlines()[-4:]) or result.failure)
    return result.stdout


def copy_folder(own: Settings, source: Path, target: Path) -> None:
    """Copy a folder of production. Raises Failed."""
    sizes = shell(own, f"{as_user(own.original, 'du', '--summarize', '--bytes', f'{source}/')} || true")
    if why := disks.refuses_copy(own.folder, int(next(iter(sizes.split()), 0))):
        raise Failed(why)
    pack = PACK.format(as_user(own.original, "tar"), shlex.quote(str(source)))
    unpack = as_user(own.user, "tar", "--extract", "--no-overwrite-dir", f"--directory={target}")
    shell(own, f"{as_user(own.user, 'mkdir', '--parents', target)}; {pack} | {unpack}")


def copy_files(own: Settings) -> None:
    """Copy the uploads to where the application looks for them. Raises Failed."""
    for name, source in own.files.items():
        print(f"copying {name}", flush=True)
        in_code = own.files_in_code and name != "."
        target = (own.code if in_code else own.state) / name
        if name != ".":
            shell(own, as_user(own.user, "rm", "-rf", "--", target, own.state / name))
        copy_folder(own, source, target)
        if in_code:
            parent = as_user(own.user, "mkdir", "--parents", (own.state / name).parent)
            shell(own, f"{parent}; {as_user(own.user, 'ln', '-sfT', own.release / name, own.state / name)}")


def copy_database(own: Settings, dump: Sequence[str]) -> None:
    """Make a database from a dump, and a certificate that only the copy trusts. Raises Failed."""
    print("restoring the database", flush=True)
    key, certificate = own.folder / "tls.key", own.folder / "tls.crt"
    make = f"openssl {CERTIFICATE} -addext subjectAltName=IP:127.0.0.1 -keyout {key} -out {certificate}"
    shell(own, f"{make}; chgrp {own.user} {key} {certificate}; chmod 640 {key} {certificate}")
    shell(own, f"{shlex.join(dump)} | {as_user(own.user, *own.load)}")


def empty(own: Settings) -> None:
    """Remove all that the copy has."""
    user = pwd.getpwnam(own.user)
    files.remove(own.folder / "made")
    files.remove(own.before)
    for folder in (own.code, own.folder / "database", own.state):
        files.remove(folder)
        files.make_folder(folder, 0o700, user.pw_uid, user.pw_gid)


def copy_code_and_files(own: Settings, settings: str) -> str:
    """Empty the copy, and give it both; return the digests of the code as JSON. Raises Failed."""
    empty(own)
    # By its real name: a release may come meanwhile.
    copy_folder(own, own.release.resolve(), own.code)
    listed = json.loads(shell(own, shlex.join((sys.executable, sys.argv[0], settings, "list"))))
    copy_files(own)
    return json.dumps(listed["now"])


def fill(own: Settings, settings: str, dump: Sequence[str]) -> None:
    """Replace code, files and database; after a failure the copy is empty, and takes no room. Raises Failed."""
    commands.systemctl("stop", *own.units, timeout_s=STOP_TIMEOUT_S).checked()
    try:
        before = despite_deletions(partial(copy_code_and_files, own, settings), Failed)
        if own.load:
            copy_database(own, dump)
        files.flush(own.folder, own.state)
        files.replace(own.before, before, 0o600)
        files.replace(own.folder / "made", str(time.time()))
    except BaseException:
        with suppress(OSError):
            empty(own)
        raise
    finally:
        commands.systemctl("start", *own.units, timeout_s=START_TIMEOUT_S)
    if not holds_within(lambda: all(map(is_open, own.listens)), START_TIMEOUT_S):
        said = commands.run(("journalctl", "-o", "cat", "-n", "8", *(f"--unit={each}" for each in own.units)), 60.0)
        raise Failed(f"the copy has its data, but does not start:\n{said.stdout.strip()}")
    print("the copy runs")


def is_open(address: tuple[str, int]) -> bool:
    """Tell whether something listens at an address."""
    with suppress(OSError), socket.create_connection(address, 2.0):
        return True
    return False


def digests(own: Settings) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yield each name in the code with its digest and size; what is no regular file has its kind as its digest."""
    uploads = {own.code / each for each in own.files if own.files_in_code}
    for place, folders, others in os.walk(own.code, onerror=refuse):
        folders[:] = [each for each in folders if Path(place, each) not in uploads]
        for path in (Path(place, each) for each in (*folders, *others)):
            found, name = path.lstat(), str(path.relative_to(own.code))
            if stat.S_ISLNK(found.st_mode):
                yield name, (files.link_mark(str(path.readlink())), 0)
            elif stat.S_ISREG(found.st_mode) and found.st_size <= HASHED_BYTES:
                with files.reading(path) as file:
                    yield name, (hashlib.file_digest(file, "sha256").hexdigest(), found.st_size)
            elif not stat.S_ISDIR(found.st_mode):
                yield name, ("other", found.st_size)


def refuse(error: OSError) -> None:
    """A folder that cannot be read must not pass for one that was emptied."""
    raise error


def send(own: Settings, names: Sequence[str]) -> None:
    """Print files of the code. Raises OSError."""
    for name in names:
        with files.reading(own.code / name) as file:
            while block := file.read(LINE_BYTES):
                print(base64.b64encode(block).decode())
        print(".")


def main(settings: str, verb: str, *dump: str) -> None:
    """Run a verb. Raises Failed, OSError."""
    own = records.read(Settings, Path(settings))
    before = json.loads(own.before.read_text()) if own.before.exists() else {}
    if verb == "fill":
        fill(own, settings, dump)
    elif verb == "note":
        after = before | json.load(sys.stdin)
        files.replace(own.before, json.dumps({name: each for name, each in after.items() if each}), 0o600)
    else:
        commands.become(own.user)
        if verb == "send":
            send(own, json.load(sys.stdin))
        else:
            print(json.dumps({"before": before, "now": dict(digests(own)), "why": disks.refuses_copy(own.folder)}))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, OSError) as error:
        sys.exit(str(error))
