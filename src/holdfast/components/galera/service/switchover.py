# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Make another member the writer: galera-tool handover FACTS [HOST]

First no new session comes here: they wait at the routers. A young session belongs to one request, as in PHP, and ends
with it. One that an application keeps open is ended between two transactions. Then the writer is another one.
"""

import sys
import time
from pathlib import Path

from .facts import Facts, read_facts, write_json
from .peers import state_of, states
from .roles import REPLICA, SYNCED, WRITER
from .session import Session, SilentError, StatementError, change_writer

LIMIT_S = 20.0
# Until then every router has seen it: it asks three times a second.
ROUTERS_S = 0.5
# New sessions wait at the routers for 5 s at most, and the next writer needs a part of that.
DRAIN_S = 2.5
# The server looks at its transactions no more often.
PAUSE_S = 0.12
# Each session of a client, and whether it is at anything.
_SESSIONS = """SELECT CONCAT(ID, ' ', COMMAND <> 'Sleep' OR trx_id IS NOT NULL) FROM information_schema.PROCESSLIST
    LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID WHERE HOST LIKE '%:%'"""


def main(facts: Facts, target: str) -> None:
    """Hand over. Raises SystemExit with the reason when nobody can take over."""
    if state_of(facts, facts.own).get("role") != WRITER:
        print("this member is not the writer: nothing to hand over")
        return
    found = states(facts, facts.others)
    fit = [name for name, each in found.items() if each.get("role") == REPLICA and each.get("state") == SYNCED]
    if target and target not in fit:
        sys.exit(f"{target} cannot take over: it has not all changes")
    if not fit:
        sys.exit("no other member has all changes: nobody can take over")
    new = target or max(fit, key=lambda name: found[name]["position"])
    try:
        session = Session()
        lasting = kept_open(session)
        write_json(facts.leaving, {"until_s": time.monotonic() + ROUTERS_S + 2 * DRAIN_S})
        time.sleep(ROUTERS_S)
        busy = drain(session, lasting)
        change_writer(session, facts.own, new)
    except (SilentError, StatementError) as error:
        Path(facts.leaving).unlink(missing_ok=True)
        sys.exit(f"the server refuses: {error}")
    end = time.monotonic() + LIMIT_S
    while state_of(facts, new).get("role") != WRITER:
        if time.monotonic() > end:
            sys.exit(f"{new} did not become the writer within {LIMIT_S:g} s")
        time.sleep(0.1)
    # The routers end the sessions that are still here.
    time.sleep(3 * ROUTERS_S if busy else ROUTERS_S)
    print(f"{new} is the writer now{f'; {busy} sessions were cut off in what they were at' if busy else ''}")


def clients(session: Session) -> dict[str, bool]:
    """Return the number of each client's session, and whether it is at anything."""
    return {number: busy != "0" for number, busy in map(str.split, session.ask(_SESSIONS))}


def kept_open(session: Session) -> set[str]:
    """Return the sessions that outlast a request. The server does not tell their age, so they are watched."""
    found, end = set(clients(session)), time.monotonic() + DRAIN_S
    while found and time.monotonic() < end:
        time.sleep(PAUSE_S)
        found &= clients(session).keys()
    return found


def drain(session: Session, lasting: set[str]) -> int:
    """End ``lasting`` sessions when they are idle, and wait for the others; return how many are left at the end."""
    end = time.monotonic() + DRAIN_S
    while True:
        found = clients(session)
        idle = [number for number in lasting & found.keys() if not found[number]]
        for number in idle:
            end_session(session, number)
        busy = len(found) - len(idle)
        if not busy or time.monotonic() > end:
            return busy
        time.sleep(PAUSE_S)


def end_session(session: Session, number: str) -> None:
    """End a session that may have ended by itself."""
    try:
        session.ask(f"KILL {number}")
    except StatementError as error:
        if not str(error).startswith("ERROR 1094"):
            raise


if __name__ == "__main__":
    main(read_facts(sys.argv[1]), "".join(sys.argv[2:3]))
