"""The test in which an unsafe driver deleted rows that were only read. The clients are in `tests/data/drivers`."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

PACKAGES = (
    *("node-pg", "nodejs", "php-cli", "php-pgsql"),
    *("python3-asyncpg", "python3-pg8000", "python3-psycopg", "python3-psycopg2"),
)
CLIENTS = {"node-postgres": ("node", "client.js"), "PDO": ("php", "client.php")}
READ, DELETED = range(1, 501), range(501, 1001)
# More statements than a driver or the pooler keeps, so that both have to close some.
INSERTED = range(1001, 1601)
RIGHT_RESULT = ([list(map(str, rows)) for rows in (READ, READ, READ, DELETED, INSERTED)], [*READ, *INSERTED])


def client_argv(driver: str, port: int, folder: str) -> tuple[str, ...]:
    program, name, *arguments = CLIENTS.get(driver, ("python3", "client.py", driver))
    return (program, f"{folder}/{name}", *arguments, str(port))


def read_while_deleting(
    sql: Callable[[str], str], run_client: Callable[[str], str]
) -> tuple[list[list[str]], list[int]]:
    """Return the answers that five clients at once got, and the rows that are left. Both functions return output."""
    sql("DROP TABLE IF EXISTS items; CREATE TABLE items (id int PRIMARY KEY)")
    sql("INSERT INTO items SELECT generate_series(1, 1000)")
    scripts = [
        *[[("SELECT id FROM items WHERE id = $1", row, False) for row in READ]] * 3,
        [("DELETE FROM items WHERE id = $1 RETURNING id", row, False) for row in DELETED],
        [(f"INSERT INTO items VALUES ({row} + $1) RETURNING id", 0, True) for row in INSERTED],
    ]
    inputs = ["".join(json.dumps(line) + "\n" for line in script) for script in scripts]
    with ThreadPoolExecutor(len(scripts)) as threads:
        answers = [output.splitlines() for output in threads.map(run_client, inputs)]
    return answers, list(map(int, sql("SELECT id FROM items ORDER BY id").split()))
