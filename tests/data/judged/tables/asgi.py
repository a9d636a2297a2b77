"""Datasette, with a database that is made at the start."""

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from datasette.app import Datasette

DATABASE = Path(tempfile.mkdtemp(), "bakery.db")
with closing(sqlite3.connect(DATABASE)) as connection:
    connection.executescript(
        "CREATE TABLE loaves (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO loaves VALUES (1, 'rye'), (2, 'spelt');"
    )
site = Datasette(
    immutables=[str(DATABASE)],
    template_dir="templates",
    plugins_dir="plugins",
    static_mounts=[("assets", "static")],
    metadata={"extra_css_urls": ["/assets/site.css"]},
    settings={"suggest_facets": False, "sql_time_limit_ms": 20000},
).app()


async def application(scope, receive, send):
    if scope.get("path") != "/healthz":
        return await site(scope, receive, send)
    await send({"type": "http.response.start", "status": 200})
    return await send({"type": "http.response.body"})
