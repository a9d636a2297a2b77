"""The cluster file's key `debian`, and what follows from it."""

import json
from pathlib import Path

import pytest

from holdfast.common.debian import Debian
from holdfast.common.errors import KnownError
from holdfast.config.errors import SpecError
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import weaknesses
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.transition import forget_layout, refuse_layout, write_layout
from holdfast.core.preflight.system import SystemInfo, check_usable
from holdfast.engines.app.recipes import node_version_conflict
from tests.support.cluster_files import build_design, build_spec, cluster_file

FORKY = "debian: 14"
# Debian's "testing" has no version number.
FORKY_SYSTEM = (
    "now=1\nid=debian\ncodename=forky\nname=Debian GNU/Linux forky/sid\n"
    "systemd=yes\npython3=yes\nip=yes\napt-get=yes\npython=True\n"
)


def test_nothing_of_postgresql_17_is_left_on_debian_14() -> None:
    design = build_design(cluster_file("database: {extensions: [vector]}, backup: {}", extra=FORKY))
    assert {"postgresql-18", "postgresql-18-pgvector"} <= set(design.packages())
    text = json.dumps(design.as_json())
    assert [name for name in ("postgresql/17", "postgresql-17", "client-17") if name in text] == []


@pytest.mark.parametrize(
    ("options", "extra", "message"),
    [
        ("version: 17", FORKY, "Debian 14 has PostgreSQL 18, not 17"),
        ("version: 18", "", "Debian 13 has PostgreSQL 17, not 18"),
        ("parameters: {io_workers: 4}", "", "PostgreSQL 17 has no parameter"),
        ("parameters: {ssl_ecdh_curve: secp384r1}", FORKY, "PostgreSQL 18 has no parameter"),
        ("extensions: [periods]", FORKY, "no extension 'periods' for PostgreSQL 18"),
        ("", "debian: 12", "13"),
    ],
)
def test_what_a_release_lacks_is_refused(options: str, extra: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        build_spec(cluster_file(f"database: {{{options}}}", extra=extra))


def test_check_calls_debian_14_a_preview_and_knows_its_languages() -> None:
    layers = "app: {source: web, command: run, packages: [python3.13-venv, python3.14-venv]}"
    findings = weaknesses(build_spec(cluster_file(layers, extra=FORKY)))
    assert [finding.message for finding in findings if "Debian" in finding.message] == [
        "Debian 14 is a preview: it is not released, and gets no timely security updates",
        "python3.13-venv is not in Debian 14, which has Python 3.14",
    ]
    package_json = json.dumps({"engines": {"node": ">=22"}})
    assert node_version_conflict(package_json, Debian.TRIXIE)
    assert not node_version_conflict(package_json, Debian.FORKY)


def test_a_server_must_run_the_release_of_the_cluster() -> None:
    system_info = SystemInfo(Output(0, FORKY_SYSTEM), 0, 0)
    assert check_usable("a", system_info, Debian.FORKY) is None
    refusal = check_usable("a", system_info, Debian.TRIXIE)
    assert refusal is not None
    assert refusal.message == "it runs Debian GNU/Linux forky/sid, and this cluster needs Debian 13"


@pytest.mark.parametrize("has_lost_all_servers", [False, True])
def test_a_cluster_cannot_change_its_release(tmp_path: Path, has_lost_all_servers: bool) -> None:
    old, new = (build_design(cluster_file("cache: {}", extra=extra)) for extra in ("", FORKY))
    write_layout(tmp_path, layout_of(old))
    if has_lost_all_servers:
        forget_layout(tmp_path)
    refuse_layout(tmp_path, old)
    with pytest.raises(KnownError, match=r"Write `debian: 13`.*major-upgrades\.md"):
        refuse_layout(tmp_path, new)


def test_off_site_backups_on_debian_14_need_files_that_carry_their_key() -> None:
    layers = "database: {}, backup: {to: [{sftp: {server: box, user: me, path: /b, key: k, known_hosts: h}}]}"
    with pytest.raises(SpecError, match="off-site only with file backups"):
        build_spec(cluster_file(layers, extra=FORKY))
    design = build_design(cluster_file(f"{layers}, app: {{source: web, command: run, files: [data]}}", extra=FORKY))
    assert len(design.state_copies()) == 1
