# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The whole cluster goes back to an earlier moment: postgres-tool restore FACTS VERB NOTE

hold NOTE     this member stops, and none starts before somebody has the restored data
restore NOTE  this member gets them, and leads with them; the others follow it
undo NOTE     a restore that has not ended is given up: who led before leads again, with all that was there

NOTE is JSON. It stands in the dcs until the restore has ended, where every member reads it before it starts. So it
does not matter who is cut off, loses power or comes back in the middle of it.
"""

import json
import shutil
import signal
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import FrameType
from typing import Any

from holdfast.host import files
from holdfast.host.dcs import DcsError

from . import roles
from .dcs import LEADER, RESTORE, RESTORES, Dcs, Note, dcs_of
from .facts import AS_POSTGRES, Facts, read_facts
from .patroni_api import Api, LateError, wait_until
from .recovery import Failed, Recovery, as_postgres

# Where the server is reached while it is restored, and by nobody else.
APART = Path("/run/postgres-restore")
# Of the old data: who led, how far it was, on whom commits waited. `initialize`, `config` and `history` stay true.
OUTDATED = ("leader", "status", "sync", "failover", "failsafe")
# For so long commits wait for a replica that has the restored data, too. One that is copied anew may take hours.
REPLICA_S = 60.0
# Less than the operator's side waits for it (`HOLD_S`).
STOP_S = 600.0
# How long the lease of a leader lasts that could not be stopped; then, until the restored member leads, and until
# the former one does when a restore is given up.
LEASE_S, LED_S, BACK_S = 30.0, 120.0, 90.0
STRICT = "synchronous_mode_strict"


def main(path: str, verb: str, text: str) -> None:
    """Do what the words ask for."""
    signal.signal(signal.SIGTERM, give_up)
    facts = read_facts(path)
    {"hold": hold, "restore": restore, "undo": undo}[verb](facts, dcs_of(facts), json.loads(text))


def give_up(_signal: int, _frame: FrameType | None) -> None:
    """End like after any other failure. Raises Failed."""
    raise Failed("ended by somebody")


# Hold


def hold(facts: Facts, dcs: Dcs, note: Note) -> None:
    """Stop this member. From then on only the note in the dcs lets it start."""
    if is_accepted(dcs, note):
        return
    if any(dcs.note().get(key) != note[key] for key in ("to", "former", "before")):
        dcs.change({RESTORE: json.dumps(note)})
    held = Path(facts.held)
    held.unlink(missing_ok=True)
    subprocess.run(["systemctl", "restart", "--no-block", facts.unit], check=True, timeout=60)
    wait_until("this member has stopped, and waits", held.exists, STOP_S)
    # Patroni leaves it running while failover is paused.
    stop_server(facts)
    try:
        recovery(facts).archive_wal()
    except Failed as error:
        # Damaged data may be the very reason for the restore.
        print(f"--undo may lack the last commits: {error}")
    files.replace(facts.archived, "")


def recovery(facts: Facts) -> Recovery:
    """Return the means to run this member's server where nobody else reaches it."""
    APART.mkdir(exist_ok=True)
    shutil.chown(APART, "postgres", "postgres")
    return Recovery(facts.programs, Path(facts.data), APART, facts.archive)


def stop_server(facts: Facts) -> None:
    """Stop PostgreSQL if it runs, and wait until its log is in the archive."""
    tool = f"{facts.programs}/pg_ctl"
    status = [*AS_POSTGRES, tool, "status", "-D", facts.data]
    if subprocess.run(status, capture_output=True, cwd="/").returncode == 0:
        as_postgres(tool, "stop", "-s", "-m", "fast", "-t", f"{STOP_S:.0f}", "-D", facts.data)
    # It was killed, or the host was. Who finds this file takes it for a server that runs.
    Path(facts.data, "postmaster.pid").unlink(missing_ok=True)


# Restore


def restore(facts: Facts, dcs: Dcs, note: Note) -> None:
    """Get the data of the moment and lead with them, unless this restore has come so far already."""
    if not is_accepted(dcs, note):
        dcs.change({RESTORE: json.dumps(note)})
        refuse_leader(dcs)
        try:
            get_data(facts, note)
        except (Failed, LateError, OSError, subprocess.SubprocessError) as error:
            sys.exit(f"{error}; {given_back(facts, dcs, note)}")
        accept(facts, dcs, note)
    wait_until("somebody leads with the restored data", lambda: bool(dcs.leader()), LED_S)
    print("the restored database is led; the others follow", flush=True)
    if dcs.leader() == facts.name:
        set_passwords(facts)
    wait_for_replica(facts)
    dcs.change({}, delete=[RESTORE])


def refuse_leader(dcs: Dcs) -> None:
    """Whoever still leads could not be stopped, and goes on: its lease runs out when it does not."""
    try:
        wait_until("nobody leads", lambda: not dcs.texts(LEADER), LEASE_S)
    except LateError:
        dcs.change({}, delete=[RESTORE])
        sys.exit(f"{dcs.texts(LEADER)[LEADER]} still leads, and was not stopped: the data are as they were")


def is_accepted(dcs: Dcs, note: Note) -> bool:
    """Tell whether this very restore has given the cluster its data: what was written since must not be lost."""
    past = json.loads(dcs.texts(RESTORES).get(RESTORES, "[]"))
    return any((each["to"], each["before"]) == (note["to"], note["before"]) for each in past)


def get_data(facts: Facts, note: Note) -> None:
    """Have the archive put the data here, replay the log up to the moment, and look at what came of it."""
    stop_server(facts)
    print("the data come from the archive", flush=True)
    timeline = ("--timeline", str(note["timeline"])) if note["timeline"] else ()
    print(recovery(facts).run(*note["to"], *timeline))


# Afterwards


def accept(facts: Facts, dcs: Dcs, note: Note) -> None:
    """From here on the restored data are the cluster's: this member leads, and the others follow when it does."""
    texts = dcs.texts("config", RESTORES)
    config = json.loads(texts["config"])
    if config.get("synchronous_mode"):
        # Commits wait until a replica has the restored data as well.
        # By the server's user, as every file in its folders: for root a name there may be a link.
        argv, before = [*AS_POSTGRES, "tee", str(Path(facts.strict))], json.dumps({STRICT: config.get(STRICT)})
        subprocess.run(argv, input=before, text=True, capture_output=True, check=True, cwd="/")
        config[STRICT] = True
    # The dcs must not know of data, or of a mark, that a power cut can take back.
    files.flush(Path(facts.data), Path(facts.strict).parent)
    dcs.change(accepted(facts.name, note, config, json.loads(texts.get(RESTORES, "[]"))), delete=OUTDATED)


def accepted(name: str, note: Note, config: dict[str, Any], past: list[Note]) -> dict[str, str]:
    """Return the keys by which the cluster knows that a member has its data now."""
    done = {**note, "until": datetime.now(UTC).isoformat()}
    return {
        "config": json.dumps(config),
        RESTORES: json.dumps([*past, done]),
        RESTORE: json.dumps({**note, "leads": name}),
    }


def set_passwords(facts: Facts) -> None:
    """Give the roles today's passwords: data from before a rotation let no replica or application in.

    Raises Failed.
    """
    try:
        roles.apply(facts, json.loads(Path(facts.roles).read_text())["roles"], alone=True)
    except RuntimeError as error:
        raise Failed(f"the passwords could not be set: {error}") from error


def wait_for_replica(facts: Facts) -> None:
    """Commits wait for a replica, and no longer than `REPLICA_S`; then the configuration is as it was."""
    api, mark = Api(facts.url, facts.tls), Path(facts.strict)
    try:
        wait_until("a replica follows", lambda: is_followed(api), REPLICA_S)
    except LateError as error:
        print(f"{error}: commits wait for none any more")
    if mark.exists():
        api.ask("/config", "PATCH", json.loads(as_postgres("cat", str(mark))))
        files.remove(mark)


def is_followed(api: Api) -> bool:
    """Tell whether a replica streams from this member."""
    return any(each["state"] == "streaming" for each in api.try_to_ask("/cluster").get("members", []))


# Back


def undo(facts: Facts, dcs: Dcs, note: Note) -> None:
    """Give a restore up that has not ended."""
    if dcs.note():
        print(given_back(facts, dcs, note))


def given_back(facts: Facts, dcs: Dcs, note: Note) -> str:
    """Let who led before lead again, with all that was there; return what came of it, in words."""
    if note["former"] in ("", note["host"]):
        return "nobody else has the former data: restore another moment, or the latest"
    if facts.name == note["host"]:
        # Half restored: it will be copied from the leader.
        stop_server(facts)
        shutil.rmtree(facts.data, ignore_errors=True)
        files.flush(Path(facts.data), Path(facts.data).parent)
    dcs.change({RESTORE: json.dumps({**note, "leads": note["former"]})})
    try:
        wait_until("it leads", lambda: dcs.texts(LEADER).get(LEADER) == note["former"], BACK_S)
    except LateError as error:
        return f"{note['former']} shall lead again with the former data; {error}"
    dcs.change({}, delete=[RESTORE])
    return f"the cluster is as it was before, led by {note['former']}"


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, LateError, DcsError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"{error}")
