"""What is run once for each release: its data know it, it gives way to customers, and a restore leaves a fit."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.parse import parse
from holdfast.config.spec import Source
from holdfast.core.contract import parts
from holdfast.core.contract.parts import Once
from holdfast.core.design.design import Design, make_design
from holdfast.engines.app.service import before_release
from holdfast.engines.app.service.before_release import (
    BLOCKED_TOO_LONG,
    CANCELLED_FOR_LOCK,
    NO_LOCK_CONFLICT,
    BeforeReleaseSettings,
    FileHistory,
)
from holdfast.engines.database.postgres.service.migrations import build_login_env, describe_session
from holdfast.features.restore.releases import describe_release_match
from holdfast.host import files, records
from holdfast.host.errors import HostError
from tests.support.cluster_files import build_design

CLUSTER = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {source: site, command: python3 app.py, before_release: python3 migrate.py}
"""
RELEASE = "a" * 64
DATABASE = "  database: {}\n"
SETTINGS = BeforeReleaseSettings(
    "app", "app", "runner", "environment", database_program="", history_file="", longest_lock_s=1
)


def design(more: str = "") -> Design:
    spec = parse(CLUSTER + more, "cluster.yaml", lambda _name, _layer: RELEASE)
    return make_design(replace(spec, sources={"app": Source("app", "site", RELEASE)}))


def test_no_unit_reads_what_the_next_release_needs_before_it_is_live() -> None:
    made = design(DATABASE)
    own = made.parts[made.members_of("app")[0]]
    (once,) = (part for part in own if isinstance(part, Once))
    assert (once.argv[-1], once.argv[2:4]) == ("python3 migrate.py", ("run", RELEASE))
    needed = [part for part in own if isinstance(part, parts.File) and "before-release" in part.path]
    assert len(needed) == 3
    assert not any(part.unit for part in needed)
    assert [part.mode for part in needed if "DATABASE_URL" in part.content and part.sensitive] == [0o600]


def test_the_database_knows_it_or_the_files_of_an_application_without_one() -> None:
    def known_by(more: str) -> str:
        made = design(more)
        ask = made.components["app"].releases.prepared_query
        assert ask
        found = ask(made.contexts[made.members_of("app")[0]])
        return found.data_component if found else ""

    assert (known_by(DATABASE), known_by("")) == ("postgres", "app")


def test_the_record_is_reached_although_the_application_has_its_own_form_of_the_url():
    jdbc = 'environment: {DATABASE_URL: "jdbc:mariadb://@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@"}, before_release'
    made = build_design(CLUSTER.replace("before_release", jdbc) + "  database: {engine: galera}\n")
    own = made.parts[made.members_of("app")[0]]
    texts = {part.path: part.content for part in own if isinstance(part, parts.File)}
    settings = records.parse(BeforeReleaseSettings, texts["/etc/holdfast/app-before-release.json"])
    assert 'DATABASE_URL="jdbc:' in texts[settings.environment_file]
    assert 'DATABASE_URL="mysql://' in texts[settings.login_file]


def test_releases_in_the_former_file_count_before_and_after_they_are_adopted(tmp_path, monkeypatch):
    table = {"new": 3.0}

    def query(_self, verb, _application, *note):
        table.update({note[0]: float(note[1])} if verb == "note" else {})
        return json.dumps(table)

    monkeypatch.setattr(before_release.DatabaseHistory, "_query", query)
    (file := tmp_path / ".released").write_text("first 1\nsecond 2\n")
    history = before_release.DatabaseHistory(replace(SETTINGS, history_file=str(file), replaces_file=True))
    assert history.read() == {"first": 1, "second": 2, "new": 3}
    history.adopt()
    assert (table, file.exists()) == ({"first": 1, "second": 2, "new": 3}, False)


def test_a_restore_deletes_the_sessions_of_a_php_site():
    made = build_design(CLUSTER.replace("command: python3 app.py", "php: .") + DATABASE)
    argv = made.components["app"].empty_cache(made.contexts[made.members_of("app")[0]])
    assert "find /var/lib/app -maxdepth 1 -type f -name 'sess_*' -delete" in argv[-1]


def test_notes_in_a_file_are_the_application_s_own(tmp_path: Path) -> None:
    notes = FileHistory(tmp_path / ".released")
    assert notes.read() == {}
    notes.add("first")
    notes.add("first")
    notes.add("second")
    assert list(notes.read()) == ["first", "second"]
    # A link that the application has put there leads nowhere.
    (tmp_path / "taken").write_text("")
    linked = FileHistory(tmp_path / "link")
    linked.path.symlink_to(tmp_path / "taken")
    with pytest.raises(OSError, match="symbolic links"):
        linked.add("first")
    assert (tmp_path / "taken").read_text() == ""


def tried(monkeypatch: pytest.MonkeyPatch, folder: Path, *ends: tuple[int, int]) -> tuple[int, list[str]]:
    """How often a command is run that ends like this each time, and what is noted then."""
    left, notes = list(ends), FileHistory(folder / ".released")
    monkeypatch.setattr(before_release, "run_once", lambda *_: left.pop(0))
    monkeypatch.setattr("time.sleep", lambda _: None)
    try:
        before_release.run(SETTINGS, notes, "new", "/folder", "migrate")
    finally:
        assert notes.read().keys() <= {"new"}
    return len(ends) - len(left), list(notes.read())


def test_it_is_tried_again_when_it_gave_way_also_if_the_program_says_that_all_is_well(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert tried(monkeypatch, tmp_path, (1, CANCELLED_FOR_LOCK), (0, CANCELLED_FOR_LOCK), (0, NO_LOCK_CONFLICT)) == (
        3,
        ["new"],
    )
    # It is known now.
    assert tried(monkeypatch, tmp_path, (0, NO_LOCK_CONFLICT)) == (0, ["new"])


@pytest.mark.parametrize(
    ("ends", "why"),
    [
        ([(2, NO_LOCK_CONFLICT)], "exit code 2"),
        ([(0, BLOCKED_TOO_LONG)], "blocked customers"),
        ([(1, CANCELLED_FOR_LOCK)] * (len(before_release.PAUSES_S) + 1), "blocked every attempt"),
    ],
)
def test_what_failed_is_not_noted(
    ends: list[tuple[int, int]], why: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with pytest.raises(HostError, match=why):
        tried(monkeypatch, tmp_path, *ends)
    assert FileHistory(tmp_path / ".released").read() == {}


@pytest.mark.parametrize(("answer", "code"), [("sleep 60", 124), ("exit 2", 1), ("echo '{\"new\": 5}'", 0)])
def test_a_database_that_hangs_has_not_said_that_it_is_still_to_do(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, answer: str, code: int
) -> None:
    monkeypatch.setattr(before_release, "QUERY_TIMEOUT_S", 0.2 if code == 124 else 60)
    database, settings = tmp_path / "database", tmp_path / "settings"
    files.replace(database, f"#!/bin/sh\n{answer}\n", 0o755)
    records.write(settings, replace(SETTINGS, database_program=str(database)))
    with pytest.raises(SystemExit) as end:
        before_release.main(str(settings), "known", "new")
    assert end.value.code == code


def test_who_is_in_the_way_is_named() -> None:
    session = {"pid": 7, "user": "app", "application": "psql", "since": "10:00:00", "state": "active"}
    assert describe_session(session | {"query": "select\n 1"}) == "process 7 (psql since 10:00:00 UTC): select 1"
    idle = session | {"application": "", "state": "idle in transaction", "query": None}
    assert describe_session(idle) == "process 7 (app since 10:00:00 UTC, idle in transaction)"


def test_the_password_is_in_the_environment_only() -> None:
    found = build_login_env(
        'PORT="1"\nDATABASE_URL="postgresql://app:p%40ss@127.0.0.1:5000/app?sslmode=verify-full"\n'
    )
    assert found["PGPASSWORD"] == "p@ss"
    assert (found["PGHOST"], found["PGPORT"], found["PGSSLMODE"]) == ("127.0.0.1", "5000", "verify-full")


AT = {name: datetime(2026, 12, 24, hour, tzinfo=UTC) for name, hour in (("old", 9), ("new", 11))}


@pytest.mark.parametrize(
    ("hour", "line", "keep", "told"),
    [
        (12, ("old", "new"), False, "is checked against the restored data"),
        (10, ("old", "new"), False, "goes back to old, which matches the data"),
        (10, ("old", "new"), True, "runs again"),
        (10, ("new",), False, "runs again"),
        (8, ("old", "new"), False, "runs again"),
        (10, ("old",), False, "the current one, old, matches the data"),
    ],
)
def test_a_restore_says_which_releases_went_live_after_that_moment(
    hour: int, line: tuple[str, ...], keep: bool, told: str
) -> None:
    words = describe_release_match("app", AT, datetime(2026, 12, 24, hour, 30, tzinfo=UTC), line, keep)
    assert told in words
    assert ("went live after that moment" in words) == (hour < 12)


def test_each_version_of_a_package_is_migrated_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = replace(SETTINGS, history_file=str(tmp_path / ".released"), package="wiki")
    records.write(tmp_path / "settings", settings)
    installed, migrated = [], []
    monkeypatch.setattr(before_release, "read_installed_version", lambda _: installed[-1])
    monkeypatch.setattr(before_release, "run_once", lambda *_: migrated.append(installed[-1]) or (0, 0))
    for version in ("1:1.0-1", "1:1.0-1", "1:1.0-1+deb13u1", "1:1.0-1"):
        installed.append(version)
        before_release.main(str(tmp_path / "settings"), "run", RELEASE, "/", "migrate")
    assert migrated == ["1:1.0-1", "1:1.0-1+deb13u1"]
