# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Before Patroni starts: postgres-tool start FACTS VARIABLE HOST:PORT…

1. A power cut leaves postmaster.pid behind, and after the boot another process may have that number: PostgreSQL would
   refuse to start. It is removed when no postmaster with that number works in the data.
2. Patroni asks only the first dcs member while it starts. VARIABLE=hosts is written with one first that answers: the
   first named, if it does within 8 s, else any other.
3. While the cluster is restored to an earlier moment nobody starts with other data than the restored ones.
4. A power cut may leave half of a new cluster's first data behind, and the others waiting for them: they are made
   anew.
5. What a power cut leaves of a rewind may start, and have wrong pages: it is kept from starting, and so copied anew.
"""

import http.client
import json
import shutil
import ssl
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from holdfast.host import files
from holdfast.host.dcs import DcsError
from holdfast.host.peers import credentials

from .dcs import INITIALIZE, RESTORE, Dcs, Note, waits
from .facts import Facts, read_facts

PATIENCE_S, NEAR_S = 25.0, 8.0
ANSWER_S = 1.5


def forget_dead_postmaster(data: Path) -> None:
    """Remove the file of a postmaster that is gone."""
    path = data / "postmaster.pid"
    try:
        with path.open() as file:
            pid = int(file.readline())
    except FileNotFoundError:
        return
    except ValueError:
        pid = 0
    if not is_postmaster(abs(pid), data):
        print(f"removing {path}: process {pid} is no postmaster of it")
        path.unlink()


def is_postmaster(pid: int, data: Path) -> bool:
    """Tell whether a process is the server of these data."""
    process = Path("/proc", str(pid))
    try:
        return (process / "exe").readlink().name.startswith("postgres") and (process / "cwd").samefile(data)
    except (FileNotFoundError, ProcessLookupError):
        return False
    except PermissionError:
        # A process of another user is no postmaster of ours.
        return False


def answers(endpoint: str, context: ssl.SSLContext) -> bool:
    """Tell whether a member of the dcs answers."""
    host, port = endpoint.rsplit(":", 1)
    try:
        connection = http.client.HTTPSConnection(host, int(port), timeout=ANSWER_S, context=context)
        connection.request("GET", "/version")
        return connection.getresponse().status < http.client.INTERNAL_SERVER_ERROR
    except (OSError, http.client.HTTPException):
        return False


def first_that_answers(endpoints: Sequence[str], context: ssl.SSLContext) -> str | None:
    """Return the dcs member to begin with; None when there is none for long."""
    begun = time.monotonic()
    while time.monotonic() - begun < PATIENCE_S:
        asked = endpoints if time.monotonic() - begun >= NEAR_S else endpoints[:1]
        for endpoint in asked:
            if answers(endpoint, context):
                return endpoint
        time.sleep(0.25)
    return None


def forget_half_a_bootstrap(facts: Facts, dcs: Dcs) -> None:
    """Remove first data that are not whole, and have the cluster begin anew. Raises DcsError."""
    mark = Path(facts.unfinished)
    if mark.exists():
        print("the first data of the cluster were not whole: they are made anew")
        shutil.rmtree(facts.data, ignore_errors=True)
        # Whoever makes them writes nothing there before the end, and then the system's number.
        if dcs.texts(INITIALIZE).get(INITIALIZE) == "":
            dcs.change({}, delete=[INITIALIZE])
        files.flush(Path(facts.data))
        files.remove(mark)


def disable_half_a_rewind(data: Path) -> None:
    """Take the control file from data whose rewind was cut off; `maintenance.py` replaces them once another member leads.

    pg_rewind flushes that file before all others, and a second rewind does not mend the first.
    """
    mark, control = Path(f"{data}.rewinding"), data / "global" / "pg_control"
    if mark.exists() and control.exists() and not (data / "postmaster.opts").exists():
        print(f"a rewind was cut off: these data are copied anew, and {control} is put aside until then")
        files.move(control, control.with_suffix(".half-rewound"))
    files.remove(mark)


def hold(facts: Facts, dcs: Dcs, until: float) -> None:
    """Wait as long as a restore wants it, or until systemd would lose patience: then this program begins anew."""
    while not may_start(facts, dcs):
        if time.monotonic() > until:
            sys.exit("not started yet")
        time.sleep(0.5)
    Path(facts.held).unlink(missing_ok=True)
    facts.archived.unlink(missing_ok=True)


def may_start(facts: Facts, dcs: Dcs) -> bool:
    """Tell whether this member may start now.

    Without an answer of the dcs nobody may: Patroni would do nothing before there is one, either.
    """
    try:
        note = dcs.note()
        if waits(facts.name, note, dcs.leader() if note else ""):
            say_held(facts, note)
            return False
        if note and note["leads"] != facts.name:
            # The restored database is led: from now on nobody waits, whoever leads.
            dcs.change({}, delete=[RESTORE])
    except DcsError as error:
        print(error)
        return False
    return True


def say_held(facts: Facts, note: Note) -> None:
    """Tell the probe why this member waits."""
    files.replace(Path(facts.held), json.dumps({"held": note, "archived": facts.archived.exists()}))


def main(path: str, variable: str, *endpoints: str) -> None:
    """Do all that Patroni needs done before."""
    facts, until = read_facts(path), time.monotonic() + PATIENCE_S
    forget_dead_postmaster(Path(facts.data))
    disable_half_a_rewind(Path(facts.data))
    context = credentials(f"{facts.tls}/dcs")
    first = first_that_answers(endpoints, context)
    if first is None:
        sys.exit(f"no dcs member answers: {', '.join(endpoints)}")
    order = [first, *(each for each in endpoints if each != first)]
    dcs = Dcs(order, facts.gateway, facts.prefix, context)
    hold(facts, dcs, until)
    forget_half_a_bootstrap(facts, dcs)
    Path(facts.run, "environment").write_text(f"{variable}={','.join(order)}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
