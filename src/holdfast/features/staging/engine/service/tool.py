"""Manage a staging copy. The program starts as root, but accesses an application's files as that application's user.

tool SETTINGS fill [DUMP…]   replace code, files and database; DUMP is the command that prints the database dump
tool SETTINGS list           print JSON: `now` has each code file's digest and size, `before` its earlier digest
tool SETTINGS send           print the files named on standard input (JSON) in base64, each followed by a line "."
tool SETTINGS note           merge the digests on standard input (JSON) into `before`; null marks a deleted file
tool SETTINGS code RELEASE   replace the code with the folder RELEASE; running programs keep the former code
tool SETTINGS migrate SECONDS COMMAND   run COMMAND, and print its duration and locks; SECONDS is `longest_lock`
tool SETTINGS restart        restart the copy's programs
tool SETTINGS open SECONDS   let the copy reach outside services for this time
tool SETTINGS shut           end that time now
tool SETTINGS update COMMAND…   run the updater, which alone may download

`before` is the baseline: the digests of the code as it was copied or last promoted. To *promote* a file is to take
it from the copy back to production.
"""

import base64
import hashlib
import json
import os
import pwd
import shlex
import stat
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.features.staging.engine.openings import Opening
from holdfast.features.staging.engine.service.opening import OpeningRules, run_updater
from holdfast.host import commands, disks, files, records
from holdfast.host.errors import HostError
from holdfast.host.locks import hold_lock
from holdfast.host.packing import SLOW_READ_NOTICE, retry_on_deleted_files
from holdfast.host.peers import accepts_connections
from holdfast.host.waiting import FOREVER, holds_within, polls

START_TIMEOUT_S, STOP_TIMEOUT_S = 180.0, 300.0
# The pause between two looks at a migration's locks, and the timeout of one look.
LOCKS_PAUSE_S, LOCKS_TIMEOUT_S = 0.1, 30.0
# `send` encodes this many bytes in each line of its output.
LINE_BYTES = 3 * 2**16
# Larger files are neither hashed nor promoted. Otherwise a huge sparse file could stall the hashing.
MAX_HASHED_BYTES = 2**28
CERTIFICATE_ARGUMENTS = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 3650 -subj /CN=127.0.0.1"
# tar's exit code 1 is accepted: it means only that a file changed while it was read.
PACK_COMMAND = "{tar} --create --hard-dereference --directory={source} . || [ $? = 1 ]"


@stored_keys(
    state_dir="state",
    listen_addresses="listens",
    production_user="original",
    upload_folders="files",
    uploads_in_code="files_in_code",
    load_command="load",
    locks_command="locks",
    runner="command",
)
@dataclass(frozen=True, slots=True)
class StagingSettings:
    """The settings of one staging copy.

    - ``user``, ``units``: the copy's user and systemd units.
    - ``folder``: the parent of the copy's code and database.
    - ``state_dir``: the data folder, to which the copy's application may write.
    - ``listen_addresses``: the addresses at which the copy accepts connections once it runs.
    - ``production_user``, ``release``: the user and the code folder of the production application.
    - ``upload_folders``: maps the name of each upload folder to its path in production. The name "." stands for the
      whole data folder.
    - ``uploads_in_code``: the names of those folders that the application expects inside its code.
    - ``load_command``: the command that creates the copy's database from a dump.
    - ``locks_command``: the command that prints what the database's locks block now.
    - ``runner``: the program that runs a command as the copy.
    - ``local_copies``, ``check_copy_argv``: where this host's own disk has each shared upload folder, and the command
      that guards the reading; see `SharedFolderTerms`.
    - ``fence_unit``, ``openings``: the unit that shuts the copy in, and the rules of each `Opening`.
    """

    user: str
    folder: Path
    state_dir: Path
    units: tuple[str, ...]
    listen_addresses: tuple[tuple[str, int], ...]
    production_user: str
    release: Path
    upload_folders: dict[str, Path]
    uploads_in_code: tuple[str, ...]
    load_command: tuple[str, ...]
    locks_command: tuple[str, ...] = ()
    runner: str = ""
    local_copies: dict[str, Path] = field(default_factory=dict)
    check_copy_argv: tuple[str, ...] = ()
    fence_unit: str = ""
    openings: dict[str, OpeningRules] = field(default_factory=dict)

    @property
    def code_dir(self) -> Path:
        """The folder with the copy's code."""
        return self.folder / "code"

    @property
    def former_code_dir(self) -> Path:
        """The folder to which a rehearsal moves the live release's code."""
        return self.folder / "former-code"

    @property
    def created_file(self) -> Path:
        """The file that records when the copy got its data. The copy runs only while this file exists."""
        return self.folder / "made"

    @property
    def baseline_file(self) -> Path:
        """The file with the digests of the code as it was copied or last promoted."""
        return self.folder / "before.json"


def as_user(user: str, *argv: str | Path) -> str:
    """Return a shell command that runs ``argv`` as ``user``."""
    options = (f"--reuid={user}", f"--regid={user}", "--clear-groups", "--no-new-privs", "--reset-env")
    return shlex.join(("setpriv", *options, "--", *map(str, argv)))


def run_shell(settings: StagingSettings, script: str) -> str:
    """Run a shell script and return its stdout. It is stopped if the disk gets too full. Raises HostError."""
    # `timeout 0` sets no limit. It is there to forward a stop signal to all processes of the script.
    argv = ("timeout", "0", "bash", "-o", "pipefail", "-ec", script)
    result = disks.run_backup(argv, DATA_TIMEOUT_S, partial(disks.find_copy_obstacle, settings.folder), cwd="/")
    if not result.ok:
        raise HostError(" / ".join(result.stderr.strip().splitlines()[-4:]) or result.failure)
    return result.stdout


def copy_folder(settings: StagingSettings, source: Path, target: Path, wrapper: Sequence[str] = ()) -> None:
    """Copy a folder from production to the staging copy. ``wrapper`` is a prefix for the reader. Raises HostError."""
    du_command = as_user(settings.production_user, "du", "--summarize", "--bytes", f"{source}/")
    du_fields = run_shell(settings, f"{du_command} || true").split()
    if reason := disks.find_copy_obstacle(settings.folder, int(du_fields[0]) if du_fields else 0):
        raise HostError(reason)
    pack = PACK_COMMAND.format(tar=as_user(settings.production_user, "tar"), source=shlex.quote(str(source)))
    wrapped_pack = shlex.join((*wrapper, "sh", "-c", pack))
    unpack = as_user(settings.user, "tar", "--extract", "--no-overwrite-dir", f"--directory={target}")
    run_shell(settings, f"{as_user(settings.user, 'mkdir', '--parents', target)}; {wrapped_pack} | {unpack}")


def copy_upload_folder(settings: StagingSettings, name: str, target: Path) -> None:
    """Copy one upload folder; a shared one from this host's own disk, if that is up to date. Raises HostError."""
    if name in settings.local_copies:
        try:
            copy_folder(settings, settings.local_copies[name], target, settings.check_copy_argv)
        except HostError as error:
            print(f"{SLOW_READ_NOTICE}: {error}", flush=True)
            files.remove(target)
        else:
            return
    copy_folder(settings, settings.upload_folders[name], target)


def copy_uploads(settings: StagingSettings) -> None:
    """Copy the uploads to where the application looks for them. Raises HostError."""
    for name in settings.upload_folders:
        print(f"copying {name}", flush=True)
        is_whole_data_folder = name == "."
        in_code = name in settings.uploads_in_code
        target = (settings.code_dir if in_code else settings.state_dir) / name
        if not is_whole_data_folder:
            run_shell(settings, as_user(settings.user, "rm", "-rf", "--", target, settings.state_dir / name))
        copy_upload_folder(settings, name, target)
        if in_code:
            # Link from the data folder to the uploads. The link does not lead to production's files, because the
            # copy's units mount the copy's code at `settings.release`.
            make_parent = as_user(settings.user, "mkdir", "--parents", (settings.state_dir / name).parent)
            make_link = as_user(settings.user, "ln", "-sfT", settings.release / name, settings.state_dir / name)
            run_shell(settings, f"{make_parent}; {make_link}")


def copy_database(settings: StagingSettings, dump_argv: Sequence[str]) -> None:
    """Create the database from a dump, and a certificate that only the copy trusts. Raises HostError."""
    print("restoring the database", flush=True)
    key, certificate = settings.folder / "tls.key", settings.folder / "tls.crt"
    create_certificate = (
        f"openssl {CERTIFICATE_ARGUMENTS} -addext subjectAltName=IP:127.0.0.1 -keyout {key} -out {certificate}"
    )
    run_shell(
        settings, f"{create_certificate}; chgrp {settings.user} {key} {certificate}; chmod 640 {key} {certificate}"
    )
    run_shell(settings, f"{shlex.join(dump_argv)} | {as_user(settings.user, *settings.load_command)}")


def clear_copy(settings: StagingSettings) -> None:
    """Remove the copy's code, uploads and database."""
    user = pwd.getpwnam(settings.user)
    files.remove(settings.created_file)
    files.remove(settings.baseline_file)
    files.remove(settings.former_code_dir)
    for folder in (settings.code_dir, settings.folder / "database", settings.state_dir):
        files.remove(folder)
        files.make_folder(folder, 0o700, user.pw_uid, user.pw_gid)


def copy_code_and_uploads(settings: StagingSettings, settings_path: str) -> str:
    """Empty the staging copy, then add code and uploads. Return the code's digests as JSON. Raises HostError."""
    clear_copy(settings)
    # `settings.release` is a symlink. Resolve it first, because a new release may change it during the copying.
    copy_folder(settings, settings.release.resolve(), settings.code_dir)
    # The subcommand `list` gives up root's privileges, so it must run in its own process. `own_command` is the
    # command line that started this program, without the program's arguments.
    own_command = sys.orig_argv[: len(sys.orig_argv) - len(sys.argv[1:])]
    listing = json.loads(run_shell(settings, shlex.join((*own_command, settings_path, "list"))))
    copy_uploads(settings)
    return json.dumps(listing["now"])


def fill(settings: StagingSettings, settings_path: str, dump_argv: Sequence[str]) -> None:
    """Replace the copy's code, uploads and database with production's. Raises HostError.

    If that fails, the copy is emptied to free its disk space.
    """
    commands.systemctl("stop", *settings.units, timeout_s=STOP_TIMEOUT_S).stdout_or_raise()
    try:
        # Loading a dump can run its functions. The restart also ends all openings, and the commands of `staging run`.
        commands.systemctl("restart", settings.fence_unit, timeout_s=STOP_TIMEOUT_S).stdout_or_raise()
        baseline = retry_on_deleted_files(partial(copy_code_and_uploads, settings, settings_path), HostError)
        if settings.load_command:
            copy_database(settings, dump_argv)
        files.flush(settings.folder, settings.state_dir)
        files.replace(settings.baseline_file, baseline, 0o600)
        files.replace(settings.created_file, str(time.time()))
    except BaseException:
        with suppress(OSError):
            clear_copy(settings)
        raise
    finally:
        commands.systemctl("start", *settings.units, timeout_s=START_TIMEOUT_S)
    wait_until_listening(settings)


def wait_until_listening(settings: StagingSettings) -> None:
    """Wait until the copy's application and database accept connections. Raises HostError."""
    is_listening = partial(accepts_connections, timeout_s=2.0)
    if not holds_within(lambda: all(map(is_listening, settings.listen_addresses)), START_TIMEOUT_S):
        unit_options = (f"--unit={unit}" for unit in settings.units)
        journal = commands.run(("journalctl", "-o", "cat", "-n", "8", *unit_options), 60.0)
        raise HostError(f"the copy has its data, but does not start:\n{journal.stdout.strip()}")
    print("the copy is running")


def replace_code(settings: StagingSettings, release: Path) -> None:
    """Give the copy another release's code. Raises HostError.

    Running programs keep the former code, as production's do during a migration: their mount follows its folder.
    """
    user = pwd.getpwnam(settings.user)
    files.move(settings.code_dir, settings.former_code_dir)
    files.make_folder(settings.code_dir, 0o700, user.pw_uid, user.pw_gid)
    copy_folder(settings, release, settings.code_dir)
    in_code = {name: path for name, path in settings.upload_folders.items() if name in settings.uploads_in_code}
    copy_uploads(replace(settings, upload_folders=in_code))


def read_locks(settings: StagingSettings) -> set[str]:
    """Return what the locks in the copy's database block now. Raises HostError."""
    if not settings.locks_command:
        return set()
    argv = ("sh", "-c", as_user(settings.user, *settings.locks_command))
    return set(commands.run(argv, LOCKS_TIMEOUT_S, cwd="/").stdout_or_raise().splitlines())


def migrate(settings: StagingSettings, longest_lock_s: float, command: str) -> None:
    """Run a migration on the copy, and print how long it took and what its locks blocked. Raises HostError."""
    blocked_s: dict[str, float] = defaultdict(float)
    started_s = looked_s = time.monotonic()
    # No timeout is needed here: the systemd unit that runs this program has one.
    with commands.spawn((settings.runner, "sh", "-ec", command), FOREVER, stdout=None, stderr=None) as migration:
        for _ in polls(FOREVER, LOCKS_PAUSE_S):
            if migration.poll() is not None:
                break
            locks = read_locks(settings)
            former_s, looked_s = looked_s, time.monotonic()
            for lock in locks:
                blocked_s[lock] += looked_s - former_s
    if migration.returncode:
        raise HostError(f"the migration failed on the copy: exit code {migration.returncode}")
    print(f"the migration took {time.monotonic() - started_s:.1f} s on the copy")
    for lock, duration_s in sorted(blocked_s.items(), key=lambda item: -item[1])[:10]:
        excess = f", which is more than `longest_lock` ({longest_lock_s:g} s)" if duration_s > longest_lock_s else ""
        print(f"it blocked {lock} for {duration_s:.1f} s{excess}")
    if settings.locks_command and not blocked_s:
        print("it held no lock long enough to be seen")


def update(settings: StagingSettings, argv: Sequence[str]) -> int:
    """Run the updater as the copy, and return its exit code. Raises HostError, OSError."""
    # A second updater would start while the first one has the fence open.
    with hold_lock(settings.folder / "update.lock", timeout_s=0):
        return run_updater(settings.openings[Opening.UPDATE], ("env", "HOLDFAST_UPDATER=yes", settings.runner, *argv))


def hash_code_files(settings: StagingSettings) -> Iterator[tuple[str, tuple[str, int]]]:
    """Yield each code file's name, digest and size.

    Links, special files and oversized files are not hashed. They get a descriptive text in place of the digest.
    """
    uploads = {settings.code_dir / entry for entry in settings.uploads_in_code}
    for parent, folders, file_names in os.walk(settings.code_dir, onerror=reraise):
        folders[:] = [entry for entry in folders if Path(parent, entry) not in uploads]
        for path in (Path(parent, entry) for entry in (*folders, *file_names)):
            file_stat, name = path.lstat(), str(path.relative_to(settings.code_dir))
            if stat.S_ISLNK(file_stat.st_mode):
                yield name, (files.link_mark(str(path.readlink())), 0)
            elif stat.S_ISREG(file_stat.st_mode) and file_stat.st_size <= MAX_HASHED_BYTES:
                with files.open_for_reading(path) as file:
                    yield name, (hashlib.file_digest(file, "sha256").hexdigest(), file_stat.st_size)
            elif not stat.S_ISDIR(file_stat.st_mode):
                yield name, ("other", file_stat.st_size)


def reraise(error: OSError) -> None:
    """Raise an error from ``os.walk``, so that an unreadable folder is not mistaken for an empty one."""
    raise error


def send(settings: StagingSettings, names: Sequence[str]) -> None:
    """Print the named code files in base64. Raises OSError."""
    for name in names:
        with files.open_for_reading(settings.code_dir / name) as file:
            while block := file.read(LINE_BYTES):
                print(base64.b64encode(block).decode())
        print(".")


def main(settings_path: str, subcommand: str, *arguments: str) -> None:
    """Run a subcommand. Raises HostError, OSError."""
    settings = records.read(StagingSettings, Path(settings_path))
    baseline = json.loads(settings.baseline_file.read_text()) if settings.baseline_file.exists() else {}
    if subcommand == "fill":
        fill(settings, settings_path, arguments)
    elif subcommand == "code":
        replace_code(settings, Path(arguments[0]))
    elif subcommand == "migrate":
        migrate(settings, float(arguments[0]), arguments[1])
    elif subcommand == "restart":
        commands.systemctl("restart", *settings.units, timeout_s=STOP_TIMEOUT_S).stdout_or_raise()
        wait_until_listening(settings)
    elif subcommand == "open":
        settings.openings[Opening.ALL].open_for(int(arguments[0]))
    elif subcommand == "shut":
        for opening in settings.openings.values():
            opening.shut()
    elif subcommand == "update":
        sys.exit(update(settings, arguments))
    elif subcommand == "note":
        merged_digests = baseline | json.load(sys.stdin)
        new_baseline = {name: digest for name, digest in merged_digests.items() if digest}
        records.write(settings.baseline_file, new_baseline, 0o600)
    else:
        commands.become_user(settings.user)
        if subcommand == "send":
            send(settings, json.load(sys.stdin))
        else:
            digests = dict(hash_code_files(settings))
            disk_space_problem = disks.find_copy_obstacle(settings.folder)
            print(json.dumps({"before": baseline, "now": digests, "why": disk_space_problem}))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
