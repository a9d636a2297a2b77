"""Stop a member permanently, or clear a server of everything listed in its ledger."""

from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed
from holdfast.host.ledger import LEDGER, Ledger, read_ledger, write_ledger
from holdfast.runner.onhost.act import FORMER, UNIT_FILES
from holdfast.runner.onhost.processes import ask, must, run
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.systemd import unit_states
from holdfast.runner.onhost.turn import in_turn

# Programs and releases: everything in these folders belongs to Holdfast.
OWN_FOLDERS = (Path("/usr/local/lib/holdfast"), Path("/opt/holdfast"))
# A database flushes its buffers before it exits.
STOP_TIMEOUT_S = 900


@in_turn()
def answer(request: Data) -> Data:
    """Stop ``member``, or clear the whole server if none is given; return the files ``left``. Raises Failed."""
    ledger = read_ledger()
    if not ledger["vault"]:
        return {"left": []}
    if ledger["vault"] != request["vault"]:
        raise Failed("it belongs to another cluster by now: nothing is removed from it (see --without)")
    if "member" not in request:
        return {"left": clear(ledger, request["system"], request["unmask"])}
    member_units = [name for name, member in units_of(ledger).items() if member == request["member"]]
    stop(ledger, [name for name in member_units if name not in request["keep"]])
    for folder in request["discard"]:
        files.remove(Path(folder))
    return {"left": []}


def units_of(ledger: Ledger) -> dict[str, str]:
    """Map Holdfast's units to their members, including the units that its timers and sockets start."""
    unit_files = {
        Path(path).name.replace("@.", "@*."): entry["member"]
        for path, entry in ledger["files"].items()
        if Path(path).parent == Path(UNIT_FILES)
    }
    return unit_files | {name: entry["member"] for name, entry in ledger["units"].items()}


def stop(ledger: Ledger, units: list[str]) -> None:
    """Stop and disable units, and remove them from the ledger. Raises Failed if a unit keeps running."""
    states = unit_states([name for name in units if "*" not in name])
    existing = [name for name in units if states.get(name, {}).get("LoadState") != "not-found"]
    if enabled := [name for name in existing if name in ledger["units"]]:
        must(["systemctl", "disable", "--quiet", "--", *enabled], STOP_TIMEOUT_S)
    if existing:
        must(["systemctl", "stop", "--quiet", "--", *existing], STOP_TIMEOUT_S)
        # Some units leave their workers running, so that a restart interrupts no client.
        run(["systemctl", "kill", "--", *existing])
        run(["systemctl", "reset-failed", "--", *existing])
    for name in units:
        ledger["units"].pop(name, None)
        ledger["owed"].pop(name, None)
    # Otherwise a unit that the ledger no longer lists could start at the next boot.
    files.flush(Path(UNIT_FILES))
    write_ledger(ledger)


def clear(ledger: Ledger, system: list[str], unmask: list[str]) -> list[str]:
    """Remove everything Holdfast put here, the ledger last; return the files kept because they were modified.

    Debian's own units of ``system`` members keep running: a server needs its clock.
    """
    units = units_of(ledger)
    stop(ledger, [name for name in units if units[name] not in system])
    stop(ledger, [name for name in units if units[name] in system and UNIT_FILES + name in ledger["files"]])
    drop_tables()
    modified = [path for path, entry in ledger["files"].items() if not restore_former(Path(path), entry["sha256"])]
    if unmask:
        must(["systemctl", "unmask", "--quiet", "--", *unmask])
    must(["systemctl", "daemon-reload"])
    for path in (
        *OWN_FOLDERS,
        *(child for child in LEDGER.parent.iterdir() if child not in (LEDGER, FORMER)),
        LEDGER,
    ):
        files.remove(path)
    if not modified:
        files.remove(LEDGER.parent)
    return [path for path in modified if files.digest_of(Path(path))]


def drop_tables() -> None:
    """Delete Holdfast's packet filter tables; some are meant to outlive the unit that loads them."""
    for fields in map(str.split, ask(["nft", "list", "tables"]).stdout.splitlines()):
        if fields[-1].partition("_")[0] == "holdfast":
            must(["nft", "delete", *fields])


def restore_former(path: Path, written_sha256: str) -> bool:
    """Restore a file's original, or remove the file if it had none; return False if it was modified since."""
    former = FORMER / path.relative_to("/")
    if files.digest_of(path) not in ("", written_sha256, files.digest_of(former)):
        return False
    if files.is_file(former):
        files.copy(former, path)
    else:
        files.remove(path)
    return True
