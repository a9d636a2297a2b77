"""The common clients of Python, Node and PHP that `tests/data/url_clients` gives a URL to."""

import subprocess
import sys
from hashlib import sha256
from pathlib import Path

from tests.support.rig import CACHE

FROM_PYPI = (
    *("asyncpg==0.32.0", "celery==5.7.0", "dj-database-url==3.2.0", "django==5.2.20", "django-environ==0.14.0"),
    *("django-redis==7.0.0", "psycopg[binary]==3.3.11", "psycopg2-binary==2.9.13", "pymysql==1.2.4", "redis==8.2.1"),
    *("packaging==26.0", "rq==3.1.0", "sqlalchemy==2.1.11"),
)
FROM_NPM = (
    *("bull@4.16.5", "bullmq@6.9.14", "ioredis@6.2.0", "knex@3.3.0", "mysql2@3.27.0", "pg@8.23.1", "redis@6.4.0"),
    "sequelize@6.37.8",
)
LIBRARIES = CACHE / f"clients-{sha256(str((FROM_PYPI, FROM_NPM)).encode()).hexdigest()[:12]}"
PROGRAMS = {"python3": "clients.py", "node": "clients.js", "php": "clients.php"}
CLIENT_COUNTS = {"valkey": 15, "postgres": 11, "galera": 9}


def fetch_libraries() -> Path:
    """Return a folder with the clients that Debian lacks, in `python` and `node_modules`."""
    if not (LIBRARIES / "complete").exists():
        wheels = ("--python-version=3.13", "--only-binary=:all:", f"--target={LIBRARIES}/python", "--upgrade")
        subprocess.run((sys.executable, "-m", "pip", "install", "--quiet", *wheels, *FROM_PYPI), check=True)
        subprocess.run(("npm", "install", "--ignore-scripts", f"--prefix={LIBRARIES}", *FROM_NPM), check=True)
        (LIBRARIES / "complete").touch()
    return LIBRARIES


def read_results(output: str) -> list[list[str]]:
    """Return the name of each client, and its error."""
    return [line.split("\t", 1) for line in output.splitlines() if "\t" in line]
