"""When a replica may ask the archive for its log: not while a failover may wait for the answer."""

import os
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.core.contract.templates import render

PACKAGE = "holdfast.engines.backup.pgbackrest"
# The same segment on three timelines, as a server looks for it; and the next one.
SEGMENT = ("000000030000000000000007", "000000020000000000000007", "000000010000000000000007")
NEXT = ("000000030000000000000008", "000000020000000000000008")


@dataclass
class Replica:
    """A server whose archive has some segments, and a clock that is set by hand."""

    folder: Path
    script: Path

    def asks(self, name: str, at_s: int) -> bool:
        """Ask for a file; return whether it came."""
        (self.folder / "now").write_text(str(at_s))
        path = f"{self.folder}:{os.environ['PATH']}"
        argv = ("sh", str(self.script), name, f"{self.folder}/data/pg_wal/RECOVERYXLOG")
        return subprocess.run(argv, env={"PATH": path}, check=False).returncode == 0


@pytest.fixture
def replica(tmp_path: Path) -> Replica:
    """A running replica; the archive has the second timeline."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data/postmaster.pid").touch()
    there = 'case "$4" in 00000002*) exit 0 ;; esac; exit 1'
    programs = {"date": f"cat {shlex.quote(str(tmp_path / 'now'))}", "pgbackrest": there}
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    server = {"server": {"component": "postgres"}, "offer": {"terms": {"data_folder": f"{tmp_path}/data"}}}
    text = render(PACKAGE, "fetch.sh.j2", databases=[server], config="/etc/x.conf", spool=tmp_path)
    (tmp_path / "fetch").write_text(text)
    return Replica(tmp_path, tmp_path / "fetch")


@pytest.mark.slow
def test_a_failover_does_not_wait_for_the_archive(replica: Replica) -> None:
    assert not any(replica.asks(name, at_s) for at_s in range(1000, 1029) for name in SEGMENT)


def test_who_misses_a_segment_for_long_gets_it_from_the_timeline_that_has_it(replica: Replica) -> None:
    for at_s in range(1000, 1030, 5):
        assert not any(replica.asks(name, at_s) for name in SEGMENT)
    assert [replica.asks(name, 1031) for name in SEGMENT[:2]] == [False, True]
    assert [replica.asks(name, 1032) for name in NEXT] == [False, True]


def test_after_the_last_one_that_is_there_the_archive_is_left_alone_again(replica: Replica) -> None:
    assert not any(replica.asks(SEGMENT[1], at_s) for at_s in (1000, 1015))
    assert replica.asks(SEGMENT[1], 1031)
    assert not replica.asks("000000010000000000000009", 1035)
    assert not any(replica.asks(SEGMENT[1], at_s) for at_s in (1050, 1060))


@pytest.mark.parametrize("name", [SEGMENT[1], "00000002.history"])
def test_the_time_in_which_a_replica_streamed_does_not_count_as_waiting(replica: Replica, name: str) -> None:
    replica.asks(SEGMENT[1], 1000)
    assert not replica.asks(name, 1038)


def test_nobody_waits_for_a_server_that_is_rewound(replica: Replica) -> None:
    (replica.folder / "data/postmaster.pid").unlink()
    assert replica.asks(SEGMENT[1], 1000)
