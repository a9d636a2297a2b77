"""Data that only one host would have is refused where the settings show it, and reported where they do not."""

import json
import os
import sqlite3
import time
from contextlib import closing
from pathlib import Path, PurePosixPath

import pytest

from holdfast.config.sources.tree import Tree
from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.core.status.judgement import is_sick
from holdfast.engines.app.readings import read_stray_report
from holdfast.engines.app.refusals import refusals
from holdfast.engines.app.service import stray_data
from holdfast.engines.app.stray_rules import SearchSettings
from tests.support.cluster_files import build_spec, cluster_file

PLAIN, IMAGE, PHP = "source: site, command: serve", "image: 'wiki:1', installed: true", "source: site, php: ."
SHARING = ", uploads: {kind: files}"


def refuse(options: str, variable: str, layers: str = "", files: dict[str, str] | None = None) -> list[str]:
    spec = build_spec(cluster_file(f"app: {{{options}, environment: {{{variable}}}}}{layers}"))
    tree = Tree(tuple(files or ()), lambda name: (files or {}).get(name, ""))
    return [f"{problem.message}: {problem.hint}" for problem in refusals(spec, spec.layers["app"], tree)]


@pytest.mark.parametrize(
    ("options", "variable", "scratch"),
    [
        (PLAIN, "UPLOAD_DIR: /var/lib/app/uploads", "uploads"),
        (f"{PLAIN}, single: true", "INVOICES: /var/lib/app/x/../invoices/", "invoices"),
        (PLAIN, "DATA_DIR: /var/lib/app", "."),
        (f"{PLAIN}, database: none", "DATABASE_URL: 'sqlite:////var/lib/app/db.sqlite3'", "db.sqlite3"),
        (PLAIN, "STORE: 'Data Source=/var/lib/app/shop.db;Mode=rw'", "shop.db"),
        (PLAIN, "SESSION_FILE_DIR: /var/lib/app/visitors", "visitors"),
        (f"{PLAIN}, hosts: [a]", "MEDIA_ROOT: /tmp/media", "/tmp/media"),
        (f"{IMAGE}, hosts: [a]", "UPLOAD_DIR: /app/uploads", "/app/uploads"),
    ],
)
def test_a_variable_that_leads_to_stray_data_is_refused(options, variable, scratch):
    (text,) = refuse(options, variable)
    assert f"`scratch: [{scratch}]`" in text
    assert not refuse(f"{options}, scratch: [{scratch}]", variable)


@pytest.mark.parametrize(
    ("options", "variable", "layers"),
    [
        (f"{PLAIN}, files: [uploads]", "UPLOAD_DIR: /var/lib/app/uploads/new", SHARING),
        (f"{PLAIN}, files: [uploads]", "DATA_DIR: /var/lib/app", SHARING),
        (f"{PLAIN}, files: [own], local: [own]", "UPLOAD_DIR: /var/lib/app/own", ""),
        (f"{PLAIN}, hosts: [a]", "UPLOAD_DIR: /var/lib/app/uploads", ""),
        (PLAIN, "HOME: /var/lib/app, XDG_CACHE_HOME: /var/lib/app/x, OUT: /var/lib/app/out.log", ""),
        (PLAIN, "PROMETHEUS_MULTIPROC_DIR: /var/lib/app/m, UPLOAD_TMP_DIR: /tmp, DATA_DIR: /usr/share/x", ""),
        (PLAIN, "MEDIA_URL: /media/, DOCS: 'https://example.org/var/lib/app/x', B: /var/lib/application/x", ""),
        (f"{IMAGE}, volumes: {{/data: shared}}", "DATA_DIR: /data/x, CONFIG: /etc/wiki.ini", SHARING),
        (f"{IMAGE}, hosts: [a], volumes: {{/app/data: local}}", "STORE: 'sqlite:///data/shop.db'", ""),
        (f"{IMAGE}, volumes: {{/data: temporary}}", "DATA_DIR: /data", ""),
        (f"{PHP}, files: [storage]", "SESSION_DRIVER: file", SHARING),
        (f"{PLAIN}, sticky: true", "SESSION_STORE: memory", ""),
        (f"{PHP}, hosts: [a]", "SESSION_DRIVER: file", ""),
    ],
)
def test_other_variables_pass(options, variable, layers):
    assert not refuse(options, variable, layers)


@pytest.mark.parametrize(
    "variable",
    ["SESSION_DRIVER: file", "SESSION_TYPE: filesystem", "SESSION_ENGINE: django.contrib.sessions.backends.file"],
)
def test_sessions_on_one_of_several_hosts_need_a_line(variable):
    (text,) = refuse(PHP, variable, ", cache: {}")
    assert "`local_sessions: true`" in text
    assert not refuse(f"{PHP}, local_sessions: true", variable)


def test_a_session_driver_does_not_excuse_the_sessions_of_php():
    script = "<?php session_start();"
    assert not refuse(PHP, "SESSION_DRIVER: database", files={"vendor/symfony/Native.php": script})
    assert refuse(PHP, "SESSION_DRIVER: database", files={"index.php": script})


def write(folder: Path, *names: str) -> None:
    """Create files that were last changed long ago; those named *.db are SQLite databases."""
    for path in (folder / name for name in names):
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".db":
            with closing(sqlite3.connect(path)) as database:
                database.execute("CREATE TABLE notes (text)")
        else:
            path.write_text("content")
        os.utime(path, (0, 0))


def search(tmp_path: Path, *named: str, has_containers: bool = False, allows_sessions: bool = False) -> list[str]:
    home, report = tmp_path / "home", tmp_path / "report"
    named_paths = tuple(str(home / name) for name in named)
    stray_data.main(SearchSettings(str(report), str(home), named_paths, has_containers, allows_sessions))
    return [place.removeprefix(f"{home}/") for place in json.loads(report.read_text())["places"]]


def test_unnamed_data_is_reported_by_its_folder(tmp_path):
    names = ("uploads/2027/a.jpg", "shop.db", "var/kept/a", "var/orders/1.json", ".n8n/x.db", "sessions/1")
    write(tmp_path / "home", *names)
    assert search(tmp_path, "var/kept") == [".n8n", "sessions", "shop.db", "uploads", "var/orders"]
    assert search(tmp_path, "var", "uploads", "shop.db", ".n8n", allows_sessions=True) == []
    assert search(tmp_path, ".") == []


def test_ordinary_files_are_not_reported(tmp_path):
    home = tmp_path / "home"
    write(home, ".cache/pip/a", ".npm/_cacache/b", ".pm2/dump.pm2", ".config/psysh/history", ".bash_history")
    write(home, "__pycache__/a.pyc", "gunicorn.pid", "error_log", "logs/a.1", "tmp/upload.jpg", "celery-beat.db")
    write(home, "views/0a.php", ".wp-cli/packages/a.json", ".pki/nssdb/cert9.db", "media.before-sharing/a.jpg")
    write(home, ".released", "media.untold")
    write(tmp_path, "elsewhere/a.jpg")
    (home / "shared").symlink_to(tmp_path / "elsewhere")
    (home / "flag").touch()
    os.mkfifo(home / "pipe")
    assert search(tmp_path) == []


def test_a_file_counts_once_it_has_stayed(tmp_path, monkeypatch):
    write(tmp_path / "home", "busy.db", "spool/passing")
    for name in ("busy.db", "spool/passing"):
        os.utime(tmp_path / "home" / name)
    assert search(tmp_path) == []
    later_s = time.time() + 300
    (tmp_path / "home/spool/passing").rename(tmp_path / "home/spool/next")
    for name in ("busy.db", "spool/next"):
        os.utime(tmp_path / "home" / name, (later_s, later_s))
    monkeypatch.setattr(time, "time", lambda: later_s)
    assert search(tmp_path) == ["busy.db"]


@pytest.mark.parametrize(("age_s", "places"), [(10, ["/app/db"]), (600, ["/app/db", "/app/public/uploads"])])
def test_of_a_containers_start_only_databases_count(tmp_path, monkeypatch, age_s, places):
    layer = tmp_path / "layer"
    write(layer, "app/db/shop.db", "app/public/uploads/2027/a.jpg", "etc/nginx/site.conf", "tmp/a", "var/cache/a")
    write(layer, "app/.next/server/page.html", "app/storage/framework/views/0a.php", "data/a.jpg")
    tree = stray_data.SearchedTree(layer, PurePosixPath("/"), time.time() - age_s)
    monkeypatch.setattr(stray_data, "list_container_trees", lambda _home: [tree])
    assert search(tmp_path, "/data", has_containers=True) == places


def test_a_report_degrades_the_status_but_passes_gates():
    reading = read_stray_report({"stray": {"places": ["/var/lib/app/up\x1b[2J"]}})
    assert (reading.state, is_sick(reading)) == (State.OK, True)
    assert r"'/var/lib/app/up\x1b[2J'" in reading.warnings[Code.STRAY_DATA]
    assert not is_sick(read_stray_report({"stray": {}}))


def test_long_names_swell_neither_the_probes_answer_nor_the_files_in_memory(tmp_path, monkeypatch):
    layer, name = tmp_path / "layer", "\x01" * 240
    write(layer, *(f"{name}/{name}{outer}/{name}{inner}/{name}/a.jpg" for outer in range(3) for inner in range(100)))
    tree = stray_data.SearchedTree(layer, PurePosixPath("/"))
    monkeypatch.setattr(stray_data, "list_container_trees", lambda _home: [tree])
    assert search(tmp_path, has_containers=True)
    assert sum(path.stat().st_size for path in tmp_path.glob("report*")) < 200_000
