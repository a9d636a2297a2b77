"""The collector of the host's facts, with this computer's disks and a stand-in for systemd."""

import os
from pathlib import Path

import pytest

from holdfast.core.contract.probes import own_collector
from holdfast.engines.system.base.readings import read_host
from holdfast.engines.system.base.service import probe
from holdfast.host import files
from tests.support.probing import collect

SYSTEMCTL = """#!/bin/sh
case $1 in
is-system-running) echo degraded; exit 1 ;;
list-units) echo 'job.service loaded failed failed A job' ;;
esac
"""


def test_a_host_reports_its_failed_units_and_disks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files.replace(tmp_path / "systemctl", SYSTEMCTL, 0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(probe, "CACHE_FILE", str(tmp_path / "cache"))
    facts = probe.collect(__file__)
    assert "failed units: job.service" in read_host(facts).reason
    assert (facts["disk"][:2], facts["outdated services"].isdigit(), facts["memory"][-3:]) == ("/:", True, " MB")
    (tmp_path / "cache").write_text('{"container": "cached"}')
    assert probe.collect(__file__)["container"] == "cached"
    os.utime(tmp_path / "cache", (1, 1))
    assert probe.collect(__file__)["container"] == facts["container"]


def test_a_host_that_was_never_set_up_is_unknown() -> None:
    answer = collect(own_collector("holdfast.engines.system.base", installed_file="/no/such/file"))
    assert read_host(answer).state == "unknown"
