"""Bringing parts about on a server: packages, users, files, units, steps, in that order for each member."""

import copy
import os
import pwd
import stat
from pathlib import Path

from holdfast.host import files
from holdfast.host.activity import Stall
from holdfast.host.commands import Limit
from holdfast.host.errors import Failed
from holdfast.host.ledger import Ledger, read_ledger, text_digest, write_ledger
from holdfast.runner.onhost.certificates import filled, has_certificate, put_certificate
from holdfast.runner.onhost.look import look_unit, look_user
from holdfast.runner.onhost.packages import install
from holdfast.runner.onhost.processes import TIMED_OUT, ask, must, run
from holdfast.runner.onhost.protocol import Data, say
from holdfast.runner.onhost.reserve import make_room
from holdfast.runner.onhost.systemd import unit_states
from holdfast.runner.onhost.turn import in_turn
from holdfast.runner.onhost.users import gid, is_free, lacks_group, uid

# An engine may start a server of its own to try its files.
VERIFY_TIMEOUT_S = 120
# Below it, by its path: what lay in the place of a file of ours before.
FORMER = Path("/var/lib/holdfast/former")
EFFECTS = {"none": 0, "reload": 1, "restart": 2}
UNIT_FILES = "/etc/systemd/system/"
KINDS = ("file", "package", "user", "directory", "certificate", "once", "link", "unit", "step")


@in_turn()
def answer(request: Data) -> Data:
    """Bring parts about, member by member; every event is told. Raises Failed at the first part that fails.

    Packages of all members are installed in one go, after the files that must be there before them.
    """
    make_room()
    ledger = read_ledger()
    for name in ("vault", "design", "version"):
        ledger[name] = request.get(name, ledger[name])
    write_ledger(ledger)
    remove(ledger, request["remove"], request["stop"])
    ledger["owed"] |= {unit: "restart" for each in request["members"] for unit in each.get("restart", ())}
    members = [(each["name"], by_kind(each["parts"])) for each in request["members"]]
    for member, of in members:
        write_files(ledger, member, [part for part in of["file"] if part["early"]])
    if packages := [part for _, of in members for part in of["package"]]:
        install(ledger, packages)
    for member, of in members:
        act_member(ledger, member, of)
    # systemctl and useradd flush nothing of their links and renames.
    files.flush(*files.SYSTEM)
    return {}


def by_kind(parts: list[Data]) -> dict[str, list[Data]]:
    """Return parts grouped by kind, in their order."""
    return {kind: [part for part in parts if part["kind"] == kind] for kind in KINDS}


def act_member(ledger: Ledger, member: str, of: dict[str, list[Data]]) -> None:
    """Bring the parts of one member about in the fixed order of kinds. Raises Failed."""
    before = copy.deepcopy(ledger)
    owe_for(ledger, of["file"] + of["link"])
    for part in of["user"]:
        add_user(part)
    for part in of["directory"]:
        make_directory(part)
    for part in of["certificate"]:
        put_certificate(ledger, member, part)
        say(event="done", key=part["key"])
    for part in [part for part in of["step"] if part["ahead"]]:
        do_step(part)
    later = [part for part in of["file"] if not part["early"]]
    saved = {part["path"]: snapshot(Path(part["path"])) for part in later}
    write_files(ledger, member, later)
    try:
        restarts = any(ledger["owed"].get(part["name"]) == "restart" for part in of["unit"])
        verify(of["unit"] if later or of["link"] or restarts else [])
        for part in of["once"]:
            mark_once(part)
    except Failed:
        for path, data in saved.items():
            put_back(Path(path), data)
        write_ledger(before)
        raise
    for part in of["link"]:
        make_link(ledger, member, part)
    settle_units(ledger, member, of["unit"], [part["path"] for part in later])
    write_ledger(ledger)
    for part in [part for part in of["step"] if not part["ahead"]]:
        if not do_step(part):
            # What comes after it needs it.
            return


def owe_for(ledger: Ledger, parts: list[Data]) -> None:
    """Write down which units must be reloaded or restarted before anything is changed: apply may be cut off."""
    for part in parts:
        if part["unit"] and EFFECTS[part["effect"]] > EFFECTS[ledger["owed"].get(part["unit"], "none")]:
            ledger["owed"][part["unit"]] = part["effect"]
    write_ledger(ledger)


def write_files(ledger: Ledger, member: str, parts: list[Data]) -> None:
    """Write files. That they are ours is remembered first: an apply may be cut off between the two."""
    contents = {part["path"]: filled(part) for part in parts}
    for part in parts:
        if part["path"] not in ledger["files"]:
            keep_former(Path(part["path"]))
        ledger["files"][part["path"]] = {"sha256": text_digest(contents[part["path"]]), "member": member}
        if has_certificate(part):
            # The server rewrites it at each renewal.
            ledger["files"][part["path"]]["part"] = part
    write_ledger(ledger)
    for part in parts:
        data, owner, group = contents[part["path"]].encode(), uid(part["owner"]), gid(part["group"])
        files.replace(Path(part["path"]), data, part["mode"], owner, group)
        say(event="done", key=part["key"])


def keep_former(path: Path) -> None:
    """Copy somebody else's file, with owner and mode, before ours takes its place."""
    if files.is_file(path):
        files.make_folder(FORMER, 0o700, os.geteuid(), os.getegid())
        files.copy(path, FORMER / path.relative_to("/"))


def add_user(part: Data) -> None:
    """Make a system user and put it into its groups."""
    name = part["name"]
    if look_user(part, {}).get("state") == "absent":
        words = ["--system", "--user-group", "--home-dir", part["home"], "--shell", "/usr/sbin/nologin"]
        if part["number"] and is_free(part["number"]):
            words += ["--uid", str(part["number"])]
        must(["useradd", *words, name])
    elif lacks_group(user := pwd.getpwnam(name)):
        must(["groupadd", "--system", "--gid", str(user.pw_gid), name])
    for group in part["groups"]:
        must(["usermod", "--append", "--groups", group, name])
    say(event="done", key=part["key"])


def make_directory(part: Data) -> None:
    """Make a directory with owner and mode."""
    files.make_folder(Path(part["path"]), part["mode"], uid(part["owner"]), gid(part["group"]))
    say(event="done", key=part["key"])


def make_link(ledger: Ledger, member: str, part: Data) -> None:
    """Point a symbolic link somewhere else atomically."""
    ledger["files"][part["path"]] = {"sha256": files.link_mark(part["target"]), "member": member}
    write_ledger(ledger)
    files.link(Path(part["path"]), part["target"])
    say(event="done", key=part["key"])


def verify(units: list[Data]) -> None:
    """Let every engine check its new files. Raises Failed with the engine's own words."""
    for part in units:
        if part["verify"] and (done := run(part["verify"], VERIFY_TIMEOUT_S)).exit_code:
            words = (done.stderr or done.stdout).strip()
            verdict = "timed out checking" if done.exit_code in TIMED_OUT else "refuses"
            raise Failed(f"{part['name']} {verdict} its new configuration (the old files are back): {words[-1500:]}")


def snapshot(path: Path) -> tuple[bytes, os.stat_result] | None:
    """Return the content and ownership of a file; None when there is none."""
    if not files.is_file(path):
        return None
    with files.reading(path) as file:
        return file.read(), os.fstat(file.fileno())


def put_back(path: Path, before: tuple[bytes, os.stat_result] | None) -> None:
    """Make a file what it was."""
    if before is None:
        files.remove(path)
    else:
        data, found = before
        files.replace(path, data, stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid)


def settle_units(ledger: Ledger, member: str, units: list[Data], changed: list[str]) -> None:
    """Start, reload, restart or stop units as wanted and owed; ``changed``: paths of files just written."""
    names = [part["name"] for part in units]
    read_units_anew(names, changed)
    # Units of the system itself, which no member has. Those of other members wait for their own new files.
    for name in [name for name in ledger["owed"] if name not in names and name not in ledger["units"]]:
        if unit_states([name])[name].get("ActiveState") == "active":
            settle(ledger, name, ledger["owed"][name])
        ledger["owed"].pop(name, None)
    for part in units:
        if part["running"]:
            # Written down before it starts: a unit that runs and is not in the ledger is somebody else's.
            ledger["units"][part["name"]] = {"member": member}
            write_ledger(ledger)
            limit = Stall(part["timeout_s"], part["name"]) if part["loads_data"] else part["timeout_s"]
            settle(ledger, part["name"], ledger["owed"].get(part["name"], "none"), limit)
        elif look_unit(part, {"units": unit_states([part["name"]])}):
            must(["systemctl", "mask", "--now", "--quiet", "--", part["name"]], 90)
        say(event="done", key=part["key"])


def read_units_anew(names: list[str], changed: list[str]) -> None:
    """Let systemd read its units again when it has to, also for an apply that was cut off before it did.

    That takes a third of a second, or more on a busy server. So does disabling a unit with an old init script (done
    twice by Debian's tool), even one that is disabled.
    """
    stale = any(found.get("NeedDaemonReload") == "yes" for found in unit_states(names).values())
    if stale or any(path.startswith(UNIT_FILES) for path in changed):
        must(["systemctl", "daemon-reload"])


def settle(ledger: Ledger, name: str, effect: str, timeout_s: Limit = 120.0) -> None:
    """Enable a unit and bring it to run with its present files."""
    state = unit_states([name])[name]
    if state.get("UnitFileState") in ("masked", "masked-runtime"):
        must(["systemctl", "unmask", "--quiet", "--", name])
        state = unit_states([name])[name]
    if state.get("UnitFileState") == "disabled":
        must(["systemctl", "enable", "--quiet", "--", name])
    if state.get("ActiveState") not in ("active", "reloading"):
        must(["systemctl", "reset-failed", "--", name])
        action = "restart" if effect != "none" else "start"
    else:
        action = {"none": "", "reload": "reload-or-restart", "restart": "restart"}[effect]
    if action:
        say(event="unit", unit=name, action=action)
        start_or_explain(action, name, timeout_s)
    ledger["owed"].pop(name, None)
    write_ledger(ledger)


def start_or_explain(action: str, name: str, timeout_s: Limit) -> None:
    """Do something to a unit. Raises Failed with the unit's last journal lines."""
    done = run(["systemctl", action, "--", name], timeout_s)
    if done.exit_code:
        lines = run(["journalctl", "-u", name, "-n", "8", "--no-pager", "-o", "cat"], 10).stdout
        raise Failed(f"systemctl {action} {name}: {done.stderr.strip()}\n{lines.rstrip()}")


def do_step(part: Data) -> bool:
    """Run a step unless its state is there; afterwards it must be. Raises Failed.

    Returns False when it wants to be asked again later, as a member gets all of its data first.
    """
    if not ask(part["unless"]).ok:
        say(event="step", name=part["name"])
        done = run(part["argv"], part["timeout_s"])
        # Its check may go by a name alone, and a name reaches the disk before the data.
        files.flush(*files.SYSTEM)
        if done.exit_code not in (0, os.EX_TEMPFAIL):
            raise Failed(done.failure)
        if words := done.stdout.strip():
            say(event="note", text=words)
        if done.exit_code:
            return False
        after = ask(part["unless"])
        if not after.ok:
            raise Failed(f"step {part['name']} ran, but its state is not there: {after.stdout or after.stderr}")
    say(event="done", key=part["key"])
    return True


def mark_once(part: Data) -> None:
    """Make this host know what another one has done for all. Raises Failed."""
    must(part["mark"])
    say(event="done", key=part["key"])


def remove(ledger: Ledger, paths: list[str], units: list[str]) -> None:
    """Stop units and remove files that are Holdfast's, no longer wanted, and as Holdfast wrote them."""
    for name in units:
        run(["systemctl", "disable", "--now", "--quiet", "--", name], 90)
        # One that ended badly would count as failed until the next boot.
        run(["systemctl", "reset-failed", "--", name])
        ledger["units"].pop(name, None)
        say(event="done", key=f"unit:{name}")
    for path in paths:
        entry = ledger["files"].get(path)
        if files.digest_of(Path(path)) in ("", entry and entry["sha256"]):
            files.remove(Path(path))
            ledger["files"].pop(path, None)
            say(event="done", key=f"file:{path}")
    if paths or units:
        files.flush(*files.SYSTEM)
        write_ledger(ledger)
        run(["systemctl", "daemon-reload"])
