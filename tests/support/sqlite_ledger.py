"""An SQLite database whose balances always add up to zero, and a program that keeps changing it.

sqlite_ledger PATH JOURNAL_MODE    create the database, print "ready", and write until the standard input ends

Lab tests send this file's source to a machine, so it imports only the standard library.
"""

import random
import select
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

ACCOUNTS = 4000


def create(path: Path, journal_mode: str) -> sqlite3.Connection:
    """Create the database, with one page for each account, and return a connection to it."""
    database = sqlite3.connect(path, timeout=60)
    database.execute(f"PRAGMA journal_mode={journal_mode}")
    with database:
        database.execute("CREATE TABLE accounts (balance INTEGER, padding BLOB)")
        database.executemany("INSERT INTO accounts VALUES (0, randomblob(3000))", [()] * ACCOUNTS)
    return database


def transfer(database: sqlite3.Connection, rng: random.Random) -> None:
    """Commit a change to pages all over the file."""
    with database:
        for amount in (1, -1) * 20:
            query = "UPDATE accounts SET balance = balance + ? WHERE rowid = ?"
            database.execute(query, (amount, rng.randint(1, ACCOUNTS)))


def is_consistent(path: Path) -> bool:
    """Return whether a copy is sound, and has some transfers but no half of one."""
    with closing(sqlite3.connect(path)) as database:
        verdict = database.execute("PRAGMA integrity_check").fetchone()
        totals = database.execute("SELECT count(*), sum(balance), max(balance) > 0 FROM accounts").fetchone()
    return bool(verdict == ("ok",) and totals == (ACCOUNTS, 0, 1))


if __name__ == "__main__":
    connection, generator = create(Path(sys.argv[1]), sys.argv[2]), random.Random(1)
    transfer(connection, generator)
    print("ready", flush=True)
    while not select.select([sys.stdin], [], [], 0.005)[0]:
        transfer(connection, generator)
    connection.close()
