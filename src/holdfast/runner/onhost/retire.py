"""Stopping a member for good, and clearing a server of all that its ledger names."""

from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed
from holdfast.host.ledger import LEDGER, Ledger, read_ledger, write_ledger
from holdfast.runner.onhost.act import FORMER, UNIT_FILES
from holdfast.runner.onhost.processes import ask, must, run
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.systemd import unit_states
from holdfast.runner.onhost.turn import in_turn

# Programs and releases: nothing there is anybody else's.
OWN_FOLDERS = (Path("/usr/local/lib/holdfast"), Path("/opt/holdfast"))
# A database writes its memory out before it ends.
STOP_TIMEOUT_S = 900


@in_turn()
def answer(request: Data) -> Data:
    """Stop one ``member``, or else clear the server; return the files that are ``left``. Raises Failed."""
    ledger = read_ledger()
    if not ledger["vault"]:
        return {"left": []}
    if ledger["vault"] != request["vault"]:
        raise Failed("it belongs to another cluster by now: nothing is removed from it (see --without)")
    if "member" not in request:
        return {"left": clear(ledger, request["system"], request["unmask"])}
    own = [name for name, member in units_of(ledger).items() if member == request["member"]]
    stop(ledger, [name for name in own if name not in request["keep"]])
    for folder in request["discard"]:
        files.remove(Path(folder))
    return {"left": []}


def units_of(ledger: Ledger) -> dict[str, str]:
    """Return our units with their members: those that we started, and those that our timers and sockets start."""
    written = {
        Path(path).name.replace("@.", "@*."): entry["member"]
        for path, entry in ledger["files"].items()
        if Path(path).parent == Path(UNIT_FILES)
    }
    return written | {name: entry["member"] for name, entry in ledger["units"].items()}


def stop(ledger: Ledger, units: list[str]) -> None:
    """Stop and disable units. Raises Failed when one goes on running."""
    states = unit_states([name for name in units if "*" not in name])
    there = [name for name in units if states.get(name, {}).get("LoadState") != "not-found"]
    if enabled := [name for name in there if name in ledger["units"]]:
        must(["systemctl", "disable", "--quiet", "--", *enabled], STOP_TIMEOUT_S)
    if there:
        must(["systemctl", "stop", "--quiet", "--", *there], STOP_TIMEOUT_S)
        # Some units leave their workers running, so that a restart interrupts nobody.
        run(["systemctl", "kill", "--", *there])
        run(["systemctl", "reset-failed", "--", *there])
    for name in units:
        ledger["units"].pop(name, None)
        ledger["owed"].pop(name, None)
    # Else a unit could start at the next boot that the ledger no longer knows.
    files.flush(Path(UNIT_FILES))
    write_ledger(ledger)


def clear(ledger: Ledger, system: list[str], unmask: list[str]) -> list[str]:
    """Remove all that is ours, the ledger last; return the files that stay because somebody has changed them.

    Debian's own units of ``system`` members go on running: a server needs its clock.
    """
    units = units_of(ledger)
    stop(ledger, [name for name in units if units[name] not in system])
    stop(ledger, [name for name in units if units[name] in system and UNIT_FILES + name in ledger["files"]])
    drop_tables()
    left = [path for path, entry in ledger["files"].items() if not restore_former(Path(path), entry["sha256"])]
    if unmask:
        must(["systemctl", "unmask", "--quiet", "--", *unmask])
    must(["systemctl", "daemon-reload"])
    for path in (*OWN_FOLDERS, *(each for each in LEDGER.parent.iterdir() if each not in (LEDGER, FORMER)), LEDGER):
        files.remove(path)
    if not left:
        files.remove(LEDGER.parent)
    return [path for path in left if files.digest_of(Path(path))]


def drop_tables() -> None:
    """Remove our packet rules; some are made to outlive the unit that loads them."""
    for words in map(str.split, ask(["nft", "list", "tables"]).stdout.splitlines()):
        if words[-1].partition("_")[0] == "holdfast":
            must(["nft", "delete", *words])


def restore_former(path: Path, written: str) -> bool:
    """Make a file of ours what it was before us; return False for one that somebody has changed since."""
    former = FORMER / path.relative_to("/")
    if files.digest_of(path) not in ("", written, files.digest_of(former)):
        return False
    if files.is_file(former):
        files.copy(former, path)
    else:
        files.remove(path)
    return True
