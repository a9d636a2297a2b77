"""Pooling needs a driver that was tried, or a line that says that the user has checked."""

import json
import re

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.load import load
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.design.design import make_design
from holdfast.engines.app.pooled_drivers import TRIED_DRIVERS
from tests.support.cluster_files import cluster_file
from tests.support.init_projects import write_files
from tests.support.project import ROOT

RUN, IMAGE, PHP = "source: site, command: run", "source: site, image: Dockerfile, port: 80", "source: site, php: ."
DOCKERFILE = {"Dockerfile": "FROM python:3.13-slim\nCOPY . .\n"}


def npm(*names, section="dependencies"):
    return {"package.json": json.dumps({section: dict.fromkeys(names, "1")})}


def pip(*lines):
    return {"requirements.txt": "\n".join(lines)}


def refusal_of(folder, options, files):
    """Return why `check` refuses a pooled application; "" if it does not. Other commands only make the design."""
    text = cluster_file(f"app: {{{options}, database_pooling: true}}, database: {{}}", hosts="a")
    write_files(folder, {"cluster.yaml": text, "site/readme": "", **{f"site/{name}": files[name] for name in files}})
    design = make_design(load(folder / "cluster.yaml"))
    try:
        refuse_unsafe_applications(folder / "cluster.yaml", design)
    except SpecError as error:
        return " ".join(str(error).split())
    return ""


@pytest.mark.parametrize(
    ("options", "files"),
    [
        (f"{RUN}, packages: [uvicorn, python3-asyncpg]", {}),
        (f"{RUN}, packages: [python3-psycopg]", {"tests/load.go": ""}),
        (f"{RUN}, packages: [node-pg]", {}),
        (f"{RUN}, requirements: [psycopg2_binary]", {}),
        (RUN, pip("Django", "psycopg[binary,pool]>=3.1", "pgvector") | npm("jpg-stream")),
        (RUN, pip("psycopg==3.2.9 \\\n --hash=sha256:00")),
        (RUN, {"pyproject.toml": "[project]\ndescription = 'for postgres'\ndependencies = ['asyncpg']"}),
        (RUN, npm("pg", "knex", "connect-pg-simple", "@types/pg")),
        (IMAGE, DOCKERFILE | pip("psycopg[binary]~=3.1")),
        (IMAGE, {"Dockerfile": "FROM python\nRUN apt-get install libpq5 && pip install \\\n psycopg2-binary"}),
        (PHP, {"index.php": "<?php new PDO($dsn);"}),
    ],
)
def test_a_tried_driver_needs_no_line(tmp_path, options, files):
    assert refusal_of(tmp_path, options, files) == ""


@pytest.mark.parametrize(
    ("options", "files", "reason"),
    [
        (RUN, {}, "nothing shows"),
        (RUN, pip("flask", "a-new-driver", "# psycopg2"), "nothing shows"),
        (RUN, pip("pg"), "pg.? was not tried"),
        (RUN, npm("pg", section="devDependencies"), "nothing shows"),
        (RUN, pip("pg8000"), "pg8000"),
        (RUN, pip("psycopg2", "PyGreSQL"), "pygresql"),
        (RUN, pip("psycopg2", "cloud-sql-python-connector[pg8000]"), "pg8000"),
        (f"{RUN}, packages: [python3-pg8000]", pip("psycopg2"), "pg8000"),
        (RUN, npm("pg", "postgres"), "postgres"),
        (RUN, npm("pg", "@prisma/client"), "prisma"),
        (RUN, npm("pg") | {"main.go": 'import "github.com/lib/pq"'}, "main.go"),
        (RUN, npm("pg") | {"web/package.json": "["}, "cannot be read"),
        (RUN, pip("psycopg[binary]==3.1.18"), "no psycopg before"),
        (RUN, pip("psycopg~=3.1.18"), "no psycopg before"),
        (RUN, pip("psycopg") | {"uv.lock": "[[package]]\nname = 'psycopg'\nversion = '3.1.9'"}, "no psycopg before"),
        (RUN, pip("psycopg2") | {"uv.lock": "[[package]]\nname = 'pg8000'\nversion = '1.31'"}, "pg8000"),
        (IMAGE, DOCKERFILE | pip("psycopg"), "libpq 17"),
        (IMAGE, {"Dockerfile": "FROM python\nRUN pip install pg8000"} | pip("psycopg2"), "pg8000"),
        (IMAGE, DOCKERFILE | {"index.php": "<?php new PDO($dsn);"}, "index.php"),
        (PHP, {"index.php": "<?php pg_connect($dsn);"}, "index.php"),
        ("image: example.org/shop:1, port: 80, installed: true", {}, "not in a source folder"),
    ],
)
def test_any_other_is_refused_until_the_file_says_that_it_was_checked(tmp_path, options, files, reason):
    refusal = refusal_of(tmp_path, options, files)
    assert re.search(f"another's statement, and .*{reason}.*`pooled_driver_checked: true`", refusal)
    assert refusal_of(tmp_path, f"{options}, pooled_driver_checked: true", files) == ""


def test_the_guide_lists_the_tried_drivers():
    section = (ROOT / "docs/how-to/pooling.md").read_text().partition("## Drivers")[2].partition("\n## ")[0]
    assert re.findall(r"(?m)^\| ([\w-]+) \| \d", section) == list(TRIED_DRIVERS)
