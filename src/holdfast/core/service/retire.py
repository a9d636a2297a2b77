"""Stop a member (one component on this host) permanently, or remove Holdfast from the whole server.

The *ledger* is the server's record of what Holdfast has installed. Its ``vault`` identifies the server's cluster.
"""

import time
from pathlib import Path

from holdfast.core.service.act import FORMER_FILES_DIR, STOP_TIMEOUT_S, UNIT_FILES
from holdfast.core.service.boot import CACHE_FOLDER
from holdfast.core.service.exclusive import exclusive_change
from holdfast.core.service.processes import ask, run, run_checked
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import RetireRequest
from holdfast.core.service.systemd import unit_states
from holdfast.host import files, interruptions
from holdfast.host.errors import HostError
from holdfast.host.ledger import LEDGER, Ledger, read_ledger, write_ledger

# Programs, releases and cached bytecode: everything in these folders belongs to Holdfast.
OWN_FOLDERS = (Path("/usr/local/lib/holdfast"), Path("/opt/holdfast"), CACHE_FOLDER)


@exclusive_change()
def answer(request: RetireRequest) -> Data:
    """Stop ``member``, or clear the whole server if none is given. Raises HostError.

    When a member is stopped, the units in ``keep`` are left running, and the folders in ``discard`` are deleted.

    The answer's ``kept_files`` lists the files that were not removed because somebody had modified them. Its
    ``notes``, if any, name the work that was killed.
    """
    ledger = read_ledger()
    if not ledger["vault"]:
        return {"kept_files": []}
    if ledger["vault"] != request["vault"]:
        raise HostError("this host now belongs to another cluster, so nothing was removed from it (see --without)")
    if "member" not in request:
        return {"kept_files": clear_server(ledger, request["system"], request["unmask"])}
    member_units = [name for name, member in members_by_unit(ledger).items() if member == request["member"]]
    started_s = time.time()
    stop_units(ledger, [name for name in member_units if name not in request["keep"]])
    for folder in request["discard"]:
        files.remove(Path(folder))
    return {"kept_files": [], "notes": interruptions.take(started_s)}


def members_by_unit(ledger: Ledger) -> dict[str, str]:
    """Map Holdfast's units to their members, including the units started by timers and sockets."""
    # A template such as NAME@.service becomes a pattern that matches all of its instances.
    unit_files = {
        Path(path).name.replace("@.", "@*."): entry["member"]
        for path, entry in ledger["files"].items()
        if Path(path).parent == Path(UNIT_FILES)
    }
    return unit_files | {name: entry["member"] for name, entry in ledger["units"].items()}


def stop_units(ledger: Ledger, units: list[str]) -> None:
    """Stop and disable units, and remove them from the ledger. Raises HostError if a unit keeps running."""
    states = unit_states([name for name in units if "*" not in name])
    existing = [name for name in units if states.get(name, {}).get("LoadState") != "not-found"]
    if enabled := [name for name in existing if name in ledger["units"]]:
        run_checked(["systemctl", "disable", "--quiet", "--", *enabled], STOP_TIMEOUT_S)
    if existing:
        run_checked(["systemctl", "stop", "--quiet", "--", *existing], STOP_TIMEOUT_S)
        # Some units leave their workers running, so that a restart interrupts no client.
        run(["systemctl", "kill", "--", *existing])
        run(["systemctl", "reset-failed", "--", *existing])
    for name in units:
        ledger["units"].pop(name, None)
        ledger["owed"].pop(name, None)
    # Otherwise a unit that the ledger no longer lists could start at the next boot.
    files.flush(Path(UNIT_FILES))
    write_ledger(ledger)


def clear_server(ledger: Ledger, system_members: list[str], masked_units: list[str]) -> list[str]:
    """Remove everything Holdfast put here, the ledger last; return the files kept because they were modified.

    ``system_members`` lists the members that are set up before all others on every host. Their units keep running if
    they come from Debian, since the server still needs them, for example to set its clock. ``masked_units`` lists the
    units that Holdfast had masked; they are unmasked.
    """
    units = members_by_unit(ledger)
    stop_units(ledger, [name for name in units if units[name] not in system_members])
    system_units = [name for name in units if units[name] in system_members]
    stop_units(ledger, [name for name in system_units if UNIT_FILES + name in ledger["files"]])
    drop_nft_tables()
    modified = [
        path for path, entry in ledger["files"].items() if not restore_original_file(Path(path), entry["sha256"])
    ]
    if masked_units:
        run_checked(["systemctl", "unmask", "--quiet", "--", *masked_units])
    run_checked(["systemctl", "daemon-reload"])
    state_paths = [path for path in LEDGER.parent.iterdir() if path not in (LEDGER, FORMER_FILES_DIR)]
    for path in (*OWN_FOLDERS, *state_paths, LEDGER):
        files.remove(path)
    if not modified:
        files.remove(LEDGER.parent)
    return [path for path in modified if files.digest_of(Path(path))]


def drop_nft_tables() -> None:
    """Delete Holdfast's nftables tables. Stopping the units is not enough, because some tables outlive their unit."""
    for line in ask(["nft", "list", "tables"]).stdout.splitlines():
        # A line has the form "table FAMILY NAME".
        fields = line.split()
        if fields[-1].partition("_")[0] == "holdfast":
            run_checked(["nft", "delete", *fields])


def restore_original_file(path: Path, written_sha256: str) -> bool:
    """Put back the file that Holdfast replaced at ``path``, or remove Holdfast's file if it replaced none.

    If somebody has modified the file since Holdfast wrote it, change nothing and return False.
    """
    original = FORMER_FILES_DIR / path.relative_to("/")
    if files.digest_of(path) not in ("", written_sha256, files.digest_of(original)):
        return False
    if files.is_file(original):
        files.copy(original, path)
    else:
        files.remove(path)
    return True
