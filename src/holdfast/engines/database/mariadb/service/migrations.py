"""Record an application's releases in its database, so that a restore brings the record back with the schema.

migrations ENVIRONMENT USER list NAME                 prints as JSON the releases, and when each was recorded
migrations ENVIRONMENT USER note NAME RELEASE [TIME]  records a release; TIME is a Unix time, by default now

ENVIRONMENT is the file with DATABASE_URL. This program runs as USER, and logs in as the application does.
"""

import json
import ssl
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import pymysql  # type: ignore[import-untyped]

from holdfast.host import commands
from holdfast.host.errors import HostError

TIMEOUT_S = 60
NO_SUCH_TABLE = 1146
CREATE_SQL = """CREATE TABLE IF NOT EXISTS holdfast_releases (
    application VARCHAR(100), release_id VARCHAR(200), recorded_at DOUBLE NOT NULL,
    PRIMARY KEY (application, release_id)
) ENGINE = InnoDB CHARACTER SET ascii"""


def connect(environment: str) -> Any:
    """Log in with the DATABASE_URL in the text of an environment file. Raises pymysql.Error."""
    line = next(line for line in environment.splitlines() if line.startswith("DATABASE_URL="))
    url = urlsplit(line.partition("=")[2].strip('"'))
    ca_file = dict(parse_qsl(url.query)).get("ssl-ca")
    return pymysql.connect(
        host=url.hostname,
        port=url.port or 3306,
        user=unquote(url.username or ""),
        password=unquote(url.password or ""),
        database=url.path[1:],
        ssl=ssl.create_default_context(cafile=ca_file) if ca_file else None,
        ssl_disabled=not ca_file,
        autocommit=True,
        read_timeout=TIMEOUT_S,
    )


def list_releases(cursor: Any, application: str) -> dict[str, float]:
    """Return the Unix time at which each release was recorded. Raises pymysql.Error."""
    try:
        cursor.execute("SELECT release_id, recorded_at FROM holdfast_releases WHERE application = %s", (application,))
    except pymysql.Error as error:
        if error.args[0] != NO_SUCH_TABLE:
            raise
        return {}
    return dict(cursor.fetchall())


def record_release(cursor: Any, application: str, release: str, recorded_at: str = "") -> None:
    """Record a release, unless it is recorded already. Raises pymysql.Error."""
    # Every CREATE TABLE holds up all writes of the cluster for a moment, even if the table exists.
    if not list_releases(cursor, application):
        cursor.execute(CREATE_SQL)
    row = (application, release, float(recorded_at or time.time()))
    cursor.execute("INSERT IGNORE INTO holdfast_releases VALUES (%s, %s, %s)", row)


def main(environment_path: str, user: str, verb: str, *args: str) -> None:
    """Run a verb, as the application's user. Raises HostError."""
    environment = Path(environment_path).read_text()
    commands.become_user(user)
    try:
        with closing(connect(environment)) as connection:
            if verb == "list":
                print(json.dumps(list_releases(connection.cursor(), *args)))
            else:
                record_release(connection.cursor(), *args)
    except pymysql.Error as error:
        raise HostError(f"cannot query the database: {error}") from error


if __name__ == "__main__":
    main(*sys.argv[1:])
