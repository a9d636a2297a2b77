"""Apply parts on a server: packages, users, files, units and steps, in that order for each member.

A *part* is one item of the desired state, and a *member* is one component on this host. The *ledger* is the server's
record of what Holdfast has installed. Its key ``owed`` holds the reloads and restarts that are still due, by unit.
"""

import copy
import os
import pwd
import stat
import threading
import time
from pathlib import Path

from holdfast.core.service import manifests, program
from holdfast.core.service.certificates import fill_server_values, has_certificate, install_certificate
from holdfast.core.service.exclusive import exclusive_change
from holdfast.core.service.look import differs_only_in_comments, inspect_unit, inspect_user
from holdfast.core.service.packages import install
from holdfast.core.service.processes import TIMED_OUT, ask, run, run_checked
from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.requests import ActRequest
from holdfast.core.service.reserve import release_reserve_if_full
from holdfast.core.service.systemd import unit_states
from holdfast.core.service.users import find_gid, find_uid, is_uid_free, lacks_group
from holdfast.host import files, interruptions
from holdfast.host.activity import Stall
from holdfast.host.commands import Limit
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger, read_ledger, text_digest, write_ledger

# An engine may start a temporary server to check its files.
VERIFY_TIMEOUT_S = 120
# A last resort: systemd enforces each unit's own limit, which for workers may be hours.
STOP_TIMEOUT_S = 86400
JOURNAL_TIMEOUT_S, ANNOUNCE_WAIT_AFTER_S = 10, 15
# Backups of the files that Holdfast replaced, each under its original path.
FORMER_FILES_DIR = Path("/var/lib/holdfast/former")
EFFECT_RANKS = {"none": 0, "reload": 1, "restart": 2}
UNIT_FILES = "/etc/systemd/system/"
KINDS = ("program", "file", "package", "user", "directory", "certificate", "once", "link", "unit", "step")


@exclusive_change()
def answer(request: ActRequest) -> Data:
    """Apply the parts member by member, with an event for each part. Raises HostError at the first part that fails.

    Three kinds of parts are applied first, for all members together: Holdfast's program, then the files marked
    ``early``, and then the packages.
    """
    started_s = time.time()
    release_reserve_if_full()
    ledger = read_ledger()
    for name in ("vault", "design", "design_version", "version", "format"):
        if name in request:
            ledger[name] = request[name]
    write_ledger(ledger)
    remove_obsolete(ledger, request["remove"], request["stop"])
    ledger["owed"] |= {unit: "restart" for entry in request["members"] for unit in entry.get("restart", ())}
    members = [(entry["name"], group_by_kind(entry["parts"])) for entry in request["members"]]
    for member, parts_by_kind in members:
        for part in parts_by_kind["program"]:
            install_program(ledger, member, part)
    for member, parts_by_kind in members:
        write_files(ledger, member, [part for part in parts_by_kind["file"] if part["early"]])
    if packages := [part for _, parts_by_kind in members for part in parts_by_kind["package"]]:
        install(ledger, packages)
    for member, parts_by_kind in members:
        apply_member(ledger, member, parts_by_kind)
    for note in interruptions.take(started_s):
        emit_event(event="note", text=note)
    # systemctl and useradd do not flush their links and renames to disk.
    files.flush(*files.SYSTEM_FOLDERS)
    return {}


def group_by_kind(parts: list[Data]) -> dict[str, list[Data]]:
    """Return parts grouped by kind, keeping their order."""
    return {kind: [part for part in parts if part["kind"] == kind] for kind in KINDS}


def install_program(ledger: Ledger, member: str, part: Data) -> None:
    """Switch to the wanted version of Holdfast's program, unless it is already in use and intact."""
    # The result has a ``state`` only if the program is absent or differs.
    if "state" not in program.inspect_program(part, facts={}):
        return
    link = Path(part["path"])
    previous_name = link.resolve().name
    folder = program.write_version(part)
    make_link(ledger, member, part | {"target": str(folder.relative_to(link.parent))})
    program.prune_versions(folder, previous_name)


def apply_member(ledger: Ledger, member: str, parts_by_kind: dict[str, list[Data]]) -> None:
    """Apply the parts of one member in the fixed order of kinds. Raises HostError."""
    original_ledger = copy.deepcopy(ledger)
    files_with_new_settings = [part for part in parts_by_kind["file"] if not differs_only_in_comments(part, ledger)]
    record_pending_restarts(ledger, files_with_new_settings + parts_by_kind["link"])
    for part in parts_by_kind["user"]:
        add_user(part)
    for part in parts_by_kind["directory"]:
        make_directory(part)
    for part in parts_by_kind["certificate"]:
        install_certificate(ledger, member, part)
        emit_event(event="done", key=part["key"])
    for part in [part for part in parts_by_kind["step"] if part["needs_only_packages"]]:
        run_step(part)
    regular_files = [part for part in parts_by_kind["file"] if not part["early"]]
    snapshots = {part["path"]: take_snapshot(Path(part["path"])) for part in regular_files}
    write_files(ledger, member, regular_files)
    try:
        needs_restart = any(ledger["owed"].get(part["name"]) == "restart" for part in parts_by_kind["unit"])
        if regular_files or parts_by_kind["link"] or needs_restart:
            verify_configurations(parts_by_kind["unit"])
        for part in parts_by_kind["once"]:
            mark_once_part_done(part)
    except HostError:
        for path, file_snapshot in snapshots.items():
            restore_snapshot(Path(path), file_snapshot)
        write_ledger(original_ledger)
        raise
    for part in parts_by_kind["link"]:
        for folder, time_s in part.get("times", {}).items():
            manifests.set_file_times(Path(folder), time_s)
        make_link(ledger, member, part)
    apply_units(ledger, member, parts_by_kind["unit"], [part["path"] for part in regular_files])
    write_ledger(ledger)
    for part in [part for part in parts_by_kind["step"] if not part["needs_only_packages"]]:
        if not run_step(part):
            # This step was deferred, and the later steps depend on it.
            return


def record_pending_restarts(ledger: Ledger, parts: list[Data]) -> None:
    """Record in the ledger which reloads and restarts the parts require.

    This is done before the parts are changed, so that the next apply can catch up if this one is interrupted.
    """
    for part in parts:
        if part["unit"] and EFFECT_RANKS[part["effect"]] > EFFECT_RANKS[ledger["owed"].get(part["unit"], "none")]:
            ledger["owed"][part["unit"]] = part["effect"]
    write_ledger(ledger)


def write_files(ledger: Ledger, member: str, parts: list[Data]) -> None:
    """Write files, recording them in the ledger first, in case the apply is interrupted."""
    contents = {part["path"]: fill_server_values(part) for part in parts}
    for part in parts:
        if part["path"] not in ledger["files"]:
            back_up_former_file(Path(part["path"]))
        ledger["files"][part["path"]] = {"sha256": text_digest(contents[part["path"]]), "member": member}
        if has_certificate(part):
            # Keep the whole part, because the server rewrites the file whenever it renews the certificate.
            ledger["files"][part["path"]]["part"] = part
    write_ledger(ledger)
    for part in parts:
        data, owner, group = contents[part["path"]].encode(), find_uid(part["owner"]), find_gid(part["group"])
        files.replace(Path(part["path"]), data, part["mode"], owner, group)
        emit_event(event="done", key=part["key"])


def back_up_former_file(path: Path) -> None:
    """Back up a file that Holdfast did not write, with its owner and mode, before Holdfast replaces it."""
    if files.is_file(path):
        files.make_folder(FORMER_FILES_DIR, 0o700, os.geteuid(), os.getegid())
        files.copy(path, FORMER_FILES_DIR / path.relative_to("/"))


def add_user(part: Data) -> None:
    """Create a system user and add it to its groups."""
    name = part["name"]
    if inspect_user(part, facts={}).get("state") == "absent":
        options = ["--system", "--user-group", "--home-dir", part["home"], "--shell", "/usr/sbin/nologin"]
        if part["uid"] and is_uid_free(part["uid"]):
            options += ["--uid", str(part["uid"])]
        run_checked(["useradd", *options, name])
    elif lacks_group(user := pwd.getpwnam(name)):
        run_checked(["groupadd", "--system", "--gid", str(user.pw_gid), name])
    for group in part["groups"]:
        run_checked(["usermod", "--append", "--groups", group, name])
    emit_event(event="done", key=part["key"])


def make_directory(part: Data) -> None:
    """Create a directory with its owner and mode."""
    files.make_folder(Path(part["path"]), part["mode"], find_uid(part["owner"]), find_gid(part["group"]))
    emit_event(event="done", key=part["key"])


def make_link(ledger: Ledger, member: str, part: Data) -> None:
    """Create or replace a symbolic link atomically."""
    ledger["files"][part["path"]] = {"sha256": files.link_mark(part["target"]), "member": member}
    write_ledger(ledger)
    files.link(Path(part["path"]), part["target"])
    emit_event(event="done", key=part["key"])


def verify_configurations(units: list[Data]) -> None:
    """Have each engine check its new files. Raises HostError with the engine's error message."""
    for part in units:
        if part["verify"] and (result := run(part["verify"], VERIFY_TIMEOUT_S)).exit_code:
            output = (result.stderr or result.stdout).strip()
            verdict = "timed out checking" if result.exit_code in TIMED_OUT else "refuses"
            raise HostError(f"{part['name']} {verdict} its new configuration (old files restored): {output[-1500:]}")


def take_snapshot(path: Path) -> tuple[bytes, os.stat_result] | None:
    """Return the content and the stat result of a file; None if there is no such file."""
    if not files.is_file(path):
        return None
    with files.open_for_reading(path) as file:
        return file.read(), os.fstat(file.fileno())


def restore_snapshot(path: Path, file_snapshot: tuple[bytes, os.stat_result] | None) -> None:
    """Restore a file from a snapshot, or remove it if it did not exist."""
    if file_snapshot is None:
        files.remove(path)
    else:
        data, status = file_snapshot
        files.replace(path, data, stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)


def apply_units(ledger: Ledger, member: str, units: list[Data], changed_paths: list[str]) -> None:
    """Start, reload, restart or stop units as the design and the ledger demand.

    ``changed_paths`` lists the paths of the files that were just written.
    """
    names = [part["name"] for part in units]
    reload_systemd_if_needed(names, changed_paths)
    # First do the pending reloads and restarts of units that belong to no member, such as those of Debian itself.
    # Units of other members are skipped, because their new files may not have been written yet.
    for name in [name for name in ledger["owed"] if name not in names and name not in ledger["units"]]:
        if unit_states([name])[name].get("ActiveState") == "active":
            ensure_running(ledger, name, ledger["owed"][name])
        ledger["owed"].pop(name, None)
    for part in units:
        if part["running"]:
            # Record the unit before it starts. A running unit that is not in the ledger would be taken for a
            # service that Holdfast does not manage.
            ledger["units"][part["name"]] = {"member": member}
            write_ledger(ledger)
            # A unit that loads data may take any time to start, as long as it keeps making progress.
            limit = Stall(part["timeout_s"], part["name"]) if part["loads_data"] else part["timeout_s"]
            ensure_running(ledger, part["name"], ledger["owed"].get(part["name"], "none"), limit)
        elif inspect_unit(part, {"units": unit_states([part["name"]])}):
            # The unit must not run, but it is running or could start.
            run_checked(["systemctl", "mask", "--now", "--quiet", "--", part["name"]], STOP_TIMEOUT_S)
        emit_event(event="done", key=part["key"])


def reload_systemd_if_needed(names: list[str], changed_paths: list[str]) -> None:
    """Run ``systemctl daemon-reload`` only if needed, including when an interrupted apply left it undone.

    A reload takes a third of a second, or more on a busy server, so it is worth avoiding.
    """
    stale = any(state.get("NeedDaemonReload") == "yes" for state in unit_states(names).values())
    if stale or any(path.startswith(UNIT_FILES) for path in changed_paths):
        run_checked(["systemctl", "daemon-reload"])


def ensure_running(ledger: Ledger, name: str, effect: str, timeout_s: Limit = 120.0) -> None:
    """Enable a unit and make sure that it runs with its current files."""
    state = unit_states([name])[name]
    if state.get("UnitFileState") in ("masked", "masked-runtime"):
        run_checked(["systemctl", "unmask", "--quiet", "--", name])
        state = unit_states([name])[name]
    if state.get("UnitFileState") == "disabled":
        run_checked(["systemctl", "enable", "--quiet", "--", name])
    if state.get("ActiveState") not in ("active", "reloading"):
        run_checked(["systemctl", "reset-failed", "--", name])
        action = "restart" if effect != "none" else "start"
    else:
        action = {"none": "", "reload": "reload-or-restart", "restart": "restart"}[effect]
    if action:
        emit_event(event="unit", unit=name, action=action)
        run_unit_action(action, name, timeout_s)
    ledger["owed"].pop(name, None)
    write_ledger(ledger)


def run_unit_action(action: str, name: str, timeout_s: Limit) -> None:
    """Run a systemctl action on a unit. Raises HostError with the unit's last journal lines."""
    announcement = threading.Timer(ANNOUNCE_WAIT_AFTER_S, announce_stopping_programs)
    announcement.start()
    try:
        result = run(["systemctl", action, "--", name], timeout_s)
        # Applications stop with the units that they depend on, such as a shared folder, but have their own limits.
        while result.exit_code in TIMED_OUT and list_stopping_programs():
            result = run(["systemctl", action, "--", name], timeout_s)
    finally:
        announcement.cancel()
    if result.exit_code:
        lines = run(["journalctl", "-u", name, "-n", "8", "--no-pager", "-o", "cat"], JOURNAL_TIMEOUT_S).stdout
        raise HostError(f"systemctl {action} {name}: {result.stderr.strip()}\n{lines.rstrip()}")


def list_stopping_programs() -> list[str]:
    """Return the units of applications that are finishing their work."""
    lines = run(
        ["systemctl", "list-units", "--plain", "--no-legend", "--state=deactivating", "app.*", "app-*"]
    ).stdout
    return [line.split()[0] for line in lines.splitlines()]


def announce_stopping_programs() -> None:
    """Tell the operator what a restart is waiting for."""
    for name in list_stopping_programs():
        emit_event(event="note", text=f"waiting for {name} to finish its work, at most for its `stop_within`")


def run_step(part: Data) -> bool:
    """Run a step unless its check passes; afterwards the check must pass. Raises HostError.

    The check is the command in ``unless``. Returns False if the step exits with EX_TEMPFAIL, which means that it must
    wait until the member has a full copy of its data.
    """
    if not ask(part["unless"]).ok:
        emit_event(event="step", name=part["name"])
        result = run(part["argv"], part["timeout_s"])
        # Flush now, because a file's name reaches the disk before its data. After a power loss, a check that tests
        # only for the existence of a file would otherwise pass although the data is lost.
        files.flush(*files.SYSTEM_FOLDERS)
        if result.exit_code not in (0, os.EX_TEMPFAIL):
            raise HostError(result.failure)
        if output := result.stdout.strip():
            emit_event(event="note", text=output)
        if result.exit_code == os.EX_TEMPFAIL:
            return False
        check_result = ask(part["unless"])
        if not check_result.ok:
            raise HostError(
                f"step {part['name']} ran, but its check still fails: {check_result.stdout or check_result.stderr}"
            )
    emit_event(event="done", key=part["key"])
    return True


def mark_once_part_done(part: Data) -> None:
    """Record on this host that the command of a `Once` part has been run. Raises HostError.

    Such a command, for example a database migration, runs on one host on behalf of all.
    """
    if part["mark"]:
        run_checked(part["mark"])
    emit_event(event="done", key=part["key"])


def remove_obsolete(ledger: Ledger, paths: list[str], units: list[str]) -> None:
    """Stop obsolete units, and remove obsolete files unless they have changed since Holdfast wrote them."""
    for name in units:
        run(["systemctl", "disable", "--now", "--quiet", "--", name], STOP_TIMEOUT_S)
        # A unit that exited with an error would count as failed until the next boot.
        run(["systemctl", "reset-failed", "--", name])
        ledger["units"].pop(name, None)
        emit_event(event="done", key=f"unit:{name}")
    for path in paths:
        entry = ledger["files"].get(path)
        digest = files.digest_of(Path(path))
        if not digest or (entry and digest == entry["sha256"]):
            files.remove(Path(path))
            ledger["files"].pop(path, None)
            emit_event(event="done", key=f"file:{path}")
    if paths or units:
        files.flush(*files.SYSTEM_FOLDERS)
        write_ledger(ledger)
        run(["systemctl", "daemon-reload"])
