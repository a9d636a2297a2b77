"""The components' own collectors, against real files and sockets, with the modules that a request carries."""

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.templates import render
from holdfast.host import files
from tests.support.layouts import probes
from tests.support.probing import collect, http_response, make_certificate, serve
from tests.support.project import COMPONENTS


def examine(component: str, name: str, **options: object) -> Reading:
    """Return the reading of a probe on this computer, with some options of its collector replaced."""
    probe = probes(component)[name]
    return reading_of(probe, collect(replace(probe.collect, options={**probe.collect.options, **options})))


@pytest.mark.slow
def test_a_certificate_counts_once_it_has_been_issued(tmp_path: Path) -> None:
    make_certificate(tmp_path / "host", 60)
    (tmp_path / "host.pem").write_text((tmp_path / "host.key").read_text() + (tmp_path / "host.crt").read_text())
    options = {"required": [f"{tmp_path}/host.pem"], "optional": [f"{tmp_path}/dcs.pem"]}
    reading = examine("pki", "certificates", **options)
    assert (reading.state, reading.facts) == (State.OK, {"days_left": "59"})
    (tmp_path / "dcs.issuer.pem").touch()
    assert examine("pki", "certificates", **options).state is State.DOWN
    (tmp_path / "dcs.pem").write_text("garbage")
    assert examine("pki", "certificates", **options).state is State.DOWN


def examine_postgres(folder: Path, rows: str = "", **status: object) -> tuple[Reading, list[str]]:
    """Return the reading of a leader whose files are in ``folder``, and the requests that its Patroni got."""
    (folder / "api").mkdir(exist_ok=True)
    make_certificate(folder / "api/host")
    (folder / "ca.crt").write_text((folder / "api/host.crt").read_text())
    paths = {key: str(folder / key) for key in probes("postgres")["postgres"].collect.options["paths"]}
    pages = (json.dumps({"state": "running", "role": "primary", **status}), '{"members": []}')
    with serve(*map(http_response, pages), identity=folder / "api/host") as (port, requests):
        options = {"url": f"https://127.0.0.1:{port}", "paths": paths | {"tls": str(folder)}}
        return examine("postgres", "postgres", psql_argv=["cat"], query=rows, **options), requests


@pytest.mark.parametrize("lost", ["", "failsafe_mode_is_active", "cluster_unlocked"])
def test_the_probe_of_postgres_does_not_wait_for_a_dcs_that_is_lost(tmp_path: Path, lost: str) -> None:
    reading, requests = examine_postgres(tmp_path, "", **{lost: True})
    assert [request.split()[1] for request in requests] == ["/patroni"] + ([] if lost else ["/cluster"])
    assert (reading.state, reading.role, reading.warnings) == (State.DEGRADED if lost else State.OK, "leader", {})


@pytest.mark.slow
def test_the_probe_of_postgres_reads_rows_and_state_files(tmp_path: Path) -> None:
    for name in ("data/base/5/16384_init", "data.damaged/old", "corrupt_marker"):
        files.replace(tmp_path / name, "")
    files.replace(tmp_path / "maintenance/extensions", '{"unavailable": ["vector"]}')
    (tmp_path / "skipped_patches").mkdir()
    reading, _ = examine_postgres(tmp_path, '{"shares": {"ids": 0.5}}\n{"edited": ["ttl"]}\n')
    assert (reading.state, reading.role, reading.facts["share of ids"]) == (State.DEGRADED, "leader", "0.500000")
    expected = {"DATA_CORRUPT", "DATA_QUARANTINED", "SETTINGS_DRIFT", "TABLE_UNLOGGED", "EXTENSION_MISSING"}
    assert {code.name for code in reading.warnings} == expected
    files.replace(tmp_path / "bootstrap", '{"restored_to": ""}')
    assert examine_postgres(tmp_path)[0].is_full_copy
    files.replace(tmp_path / "hold", '{"held": {"host": "b", "leads": ""}}')
    assert examine_postgres(tmp_path)[0].facts == {"held": "b"}


def test_etcd_is_asked_for_its_health_and_its_status(tmp_path: Path) -> None:
    make_certificate(tmp_path / "host")
    (tmp_path / "ca.crt").write_text((tmp_path / "host.crt").read_text())
    pages = (http_response('{"health":"false"}', 503), http_response('{"header":{"member_id":"1"},"leader":"1"}'))
    with serve(*pages, identity=tmp_path / "host") as (port, requests):
        reading = examine("etcd", "etcd", url=f"https://127.0.0.1:{port}", tls_folder=str(tmp_path))
    assert (reading.state, reading.role) == (State.DOWN, "leader")
    assert requests[1].startswith("POST /v3/maintenance/status ")
    assert requests[1].endswith("Content-Length: 2\r\n\r\n{}")


@pytest.fixture
def active_units(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files.replace(tmp_path / "bin/systemctl", "#!/bin/sh\nshift\nfor unit; do echo active; done\n", 0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")


@pytest.mark.usefixtures("active_units")
@pytest.mark.skipif(not shutil.which("ip"), reason="needs iproute2")
@pytest.mark.slow
def test_the_holder_has_the_address_unless_it_only_keeps_it_for_a_provider(tmp_path: Path) -> None:
    def read_role(**settings: object) -> str:
        (tmp_path / "settings").write_text(json.dumps({"folder": str(tmp_path), **settings}))
        return examine("keepalived", "vrrp", settings_file=f"{tmp_path}/settings").role

    (tmp_path / "holder").write_text("0\n")
    assert examine("keepalived", "vrrp", settings_file=f"{tmp_path}/settings").state is State.UNKNOWN
    assert (read_role(vip="127.0.0.1"), read_role(vip="203.0.113.9")) == ("holder", "standby")
    assert read_role(vip="127.0.0.1", moved_within_s=5) == "standby"


def test_the_firewall_reports_its_markers() -> None:
    probe = probes("firewall")["table"]
    healthy = json.loads((COMPONENTS["firewall"] / "samples/table-healthy.json").read_text())
    marker = probe.collect.options["listings"]["reloaded"]
    assert "at 2026-12-23 04:25 UTC" in probe.read(healthy | {"reloaded": {marker: healthy["now"] - 60}}).warning
    assert not probe.read(healthy | {"reloaded": {marker: healthy["now"] - 86400}}).warnings
    assert "given up" in examine("firewall", "table", listings={"lockout": __file__}).reason


@pytest.mark.usefixtures("active_units")
@pytest.mark.slow
def test_unarchived_wal_counts_only_on_a_leader_at_the_site_in_charge(tmp_path: Path) -> None:
    for name in ("data/postmaster.pid", "data/pg_wal/archive_status/1.ready", "given", "missed"):
        files.replace(tmp_path / name, "")
        os.utime(tmp_path / name, (1000, 1000))
    paths = {"data_folder": f"{tmp_path}/data", "given_file": f"{tmp_path}/given"}
    databases = {"shop": paths | {"missed_files": {"b": f"{tmp_path}/missed", "c": f"{tmp_path}/none"}}}
    reading = examine("pgbackrest", "backup", databases=databases)
    assert ("any repository" in reading.reason, "repository on b" in reading.reason) == (True, True)
    assert reading.facts == {"given of shop": "1000"}
    assert examine("pgbackrest", "backup", databases=databases, standby_file=__file__).state is State.OK
    (tmp_path / "data/standby.signal").touch()
    assert examine("pgbackrest", "backup", databases=databases).state is State.OK


@pytest.mark.usefixtures("active_units")
def test_the_password_of_the_cache_is_in_no_argument(tmp_path: Path) -> None:
    settings_file = tmp_path / "cache.json"
    assert examine("valkey", "server", settings_file=str(settings_file)).state is State.DOWN
    settings_file.write_text('{"own": "10.5.0.1", "tls": "/tls", "passwords": {"probe": "secret"}}')
    client = r"""case "$REDISCLI_AUTH $*" in *secret*secret*) ;; secret*INFO*) printf 'role:master\r\n' ;; esac"""
    files.replace(tmp_path / "bin/valkey-cli", f"#!/bin/sh\n{client}\n", 0o755)
    assert examine("valkey", "server", settings_file=str(settings_file)).role == "primary"


def test_the_log_server_gets_its_login(tmp_path: Path) -> None:
    login = render("holdfast.engines.logs.victorialogs", "curl.j2", folder=tmp_path, login="a", password="b")
    (tmp_path / "curl").write_text(login)
    with serve(http_response("", 401)) as (port, requests):
        reading = examine("victorialogs", "metrics", url=f"http://127.0.0.1:{port}/", folder=str(tmp_path))
    assert (reading.state, "Authorization: Basic YTpi\r\n" in requests[0]) == (State.DOWN, True)


def test_file_backups_report_damaged_files(tmp_path: Path) -> None:
    assert examine("restic", "files", folder=f"{tmp_path}/restic").state is State.UNKNOWN
    files.replace(tmp_path / "restic/damaged/1/data/pack", "")
    assert "1 damaged files" in examine("restic", "files", folder=f"{tmp_path}/restic").warning


@pytest.mark.usefixtures("active_units")
def test_the_mirror_names_a_lost_folder_only_if_it_has_files(tmp_path: Path) -> None:
    (tmp_path / "lost-1/empty").mkdir(parents=True)
    assert examine("rsync", "mirror", lost_pattern=f"{tmp_path}/lost-*") == Reading(State.OK)
    files.replace(tmp_path / "lost-2/uploads/file", "")
    assert "lost-2 holds files" in examine("rsync", "mirror", lost_pattern=f"{tmp_path}/lost-*").warning
