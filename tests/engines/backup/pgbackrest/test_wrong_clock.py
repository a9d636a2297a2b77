"""Backups that a wrong clock has dated in the future, with the real pgBackRest and PostgreSQL."""

import os
import pwd
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest

from holdfast.engines.backup.pgbackrest.service import backups, engine, sftp_relay, sources
from holdfast.engines.backup.pgbackrest.service.backups import BackupState, back_up_if_due, try_backup
from holdfast.engines.backup.schedule import DAY_S

INITDB = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (INITDB and shutil.which("pgbackrest")), reason="no PostgreSQL and pgbackrest here"),
]
CONFIG = """\
[global]
repo1-path={folder}/repository
repo1-bundle=y
repo1-retention-full-type=time
repo1-retention-full=14
lock-path={folder}/locks
compress-type=lz4
start-fast=y
expire-auto=n
log-level-console=warn
log-level-stderr=off
log-level-file=off

[db]
pg1-path={folder}/data
pg1-socket-path={folder}
pg1-user=postgres
"""
# pgBackRest dates a backup by asking the leader for pg_catalog.clock_timestamp().
ADJUSTABLE_CLOCK = """
    CREATE OR REPLACE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql
    AS $$ SELECT pg_catalog.timeofday()::timestamptz + interval '{days} days' $$
"""


@dataclass(frozen=True)
class Server:
    folder: Path

    def run(self, *argv: object) -> None:
        subprocess.run([f"{self.folder}/as-owner", *map(str, argv)], check=True, stdout=subprocess.DEVNULL, cwd="/")

    def set_clock(self, days: int) -> None:
        self.run(
            INITDB.with_name("psql"), "-h", self.folder, "-U", "postgres", "-c", ADJUSTABLE_CLOCK.format(days=days)
        )

    def days_ahead(self) -> list[int]:
        found = engine.current_backups(engine.query_info(self.folder / "config", "db", 1))
        return [round((backup["timestamp"]["start"] - time.time()) / DAY_S) for backup in found]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    # The path of a socket must be short, and neither program runs as root.
    with TemporaryDirectory() as name:
        folder, config, server = Path(name), Path(name, "config"), Server(Path(name))
        config.write_text(CONFIG.format(folder=folder))
        become = "" if os.getuid() else "chmod a+r $(dirname $0)/tmp* 2>/dev/null; runuser -u nobody --"
        for script, program in (("as-owner", ""), ("pgbackrest", shutil.which("pgbackrest"))):
            (folder / script).write_text(f'#!/bin/sh\n{become} {program} "$@"\n')
            (folder / script).chmod(0o755)
        os.chown(folder, os.getuid() or pwd.getpwnam("nobody").pw_uid, -1)
        for module in (engine, sources):
            monkeypatch.setattr(module, "PGBACKREST", f"{folder}/pgbackrest")
        for module in (backups, sources, sftp_relay):
            monkeypatch.setattr(module, "REPOSITORY_CONFIG", config)
        monkeypatch.setattr(backups, "SPOOL", folder)
        # The question that finds these is not understood by Debian 12's version, and no page is damaged here.
        monkeypatch.setattr(backups, "damaged_page_options", tuple)
        archiving = (
            f"-c archive_mode=on -c archive_command='pgbackrest --config={config} --stanza=db archive-push %p'"
        )
        pg_ctl = (INITDB.with_name("pg_ctl"), "-D", folder / "data")
        server.run(INITDB, "--no-sync", "--auth=trust", "--wal-segsize=1", "-U", "postgres", folder / "data")
        server.run(*pg_ctl, "-l", folder / "log", "-o", f"-h '' -k {folder} -c fsync=off {archiving}", "start")
        try:
            yield server
        finally:
            server.run(*pg_ctl, "-m", "immediate", "stop")


def test_a_clock_that_was_set_back_removes_no_backup(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    for days in (-7, 0):
        server.set_clock(days)
        assert try_backup("db", 1, "full", BackupState()).error == ""
    try_backup("db", 1, "incr", BackupState())
    # All hosts follow the same time server.
    server.set_clock(-3)
    with monkeypatch.context() as patch:
        clock = SimpleNamespace(time=lambda: time.time() - 3 * DAY_S, monotonic=time.monotonic)
        patch.setattr(backups, "time", clock)
        state = back_up_if_due("db", 1, "02:30", BackupState())
    assert server.days_ahead() == [-7, 0, 0]
    assert "The clock is wrong" in state.error
    server.set_clock(0)
    assert back_up_if_due("db", 1, "02:30", state).error == ""


def test_backups_from_the_future_neither_pile_up_nor_vanish(server: Server) -> None:
    assert try_backup("db", 1, "full", BackupState()).error == ""
    server.set_clock(400)
    state = try_backup("db", 1, "full", BackupState())
    assert "correct the clock" in state.error
    assert back_up_if_due("db", 1, "02:30", state) == state
    server.set_clock(0)
    # The repository's host had the wrong clock too.
    state = BackupState("failed", retry_at=time.time() + 400 * DAY_S)
    assert "The clock is wrong" in back_up_if_due("db", 1, "02:30", state).error
    assert server.days_ahead() == [0, 400]
    # As the runbook says.
    for name in ("backup", "archive"):
        (server.folder / "repository" / name).rename(server.folder / "repository" / f"{name}.old")
    assert try_backup("db", 1, "full", BackupState()).error == ""
    assert server.days_ahead() == [0]
