"""One server under systemd: what awaits an apply, held mail, and the test of an off-site storage."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.host.waiting import holds_within
from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import LabCluster, describe, own_cluster
from tests.support.lab.mail_service import SENDER, USER, LabMailService
from tests.support.lab.storage import sftp_storage

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

ADDRESS, PER_HOUR = "10.86.123", 20
MAIL = (
    f"mail: {{server: {ADDRESS}.1, sender: {SENDER}, user: {USER}, password: mail.password, ca: mail.crt, "
    f"per_hour: {PER_HOUR}}}\n"
)
SPEC = f"""\
name: unattended
hosts: {{a: {ADDRESS}.11}}
{MAIL}layers:
  app: {{source: plain, command: "python3 -m http.server --bind $HOST $PORT", health: tcp, files: [uploads]}}
  database: {{}}
  backup: {{}}
"""
AS_APP = ("/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current", "bash", "-c")
ALLOWANCE = "/var/spool/exim4/allowance-app.json"


def write_source(folder: Path) -> None:
    (folder / "plain").mkdir(exist_ok=True)
    (folder / "plain/index.html").write_text("hello")
    LabMailService(f"{ADDRESS}.1", folder)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with (
        own_cluster(tmp_path_factory, "unattended", SPEC, write_source=write_source) as cluster,
        sftp_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as storage,
    ):
        cluster.edit(MAIL, "# mail\n")
        cluster.edit("backup: {}", f"backup: {{to: [{storage}]}}")
        assert cluster.status()["health"] != "healthy"
        cluster.holdfast("apply", "-y", timeout_s=600)
        cluster.ready(120)
        yield cluster


def warnings(status: dict[str, Any], code: str) -> dict[str, str]:
    return {each["component"]: each["warnings"][code] for each in status["members"] if code in each["warnings"]}


def test_new_lines_in_the_file_leave_the_status_healthy(lab: LabCluster) -> None:
    accepted = lab.file.read_text()
    lab.file.write_text(accepted.replace("# mail\n", MAIL).replace(", deletable: true", ""))
    status = lab.status()
    assert status["health"] == "healthy", describe(status)
    assert [each["name"] for each in status["members"] if each["state"] == "not applied"] == ["exim@a"]


def test_a_storage_that_the_host_can_wipe_degrades_the_status_and_stops_no_apply(lab: LabCluster) -> None:
    def engines_that_deleted() -> set[str]:
        return {name for name, text in warnings(lab.status(), "STORAGE_UNPROTECTED").items() if "was deleted" in text}

    lab.holdfast("apply", "-y", timeout_s=600)
    assert holds_within(lambda: engines_that_deleted() == {"pgbackrest", "restic"}, 60, 2), describe(lab.status())
    assert lab.status()["health"] == "degraded"


def test_the_timer_sends_held_mail(lab: LabCluster) -> None:
    service = LabMailService(gateway(lab.lab.plan), lab.folder)
    service.start()
    try:
        for subject, count in (("first", PER_HOUR), ("second", 10)):
            lab.inside("a", *AS_APP, f"echo Subject: {subject} | /usr/sbin/sendmail to{{1..{count}}}@example.org")
        service.wait_for("Subject: first")
        assert "exim" in warnings(lab.status(), "MAIL_HELD")
        assert not service.having("Subject: second")
        # An hour passes.
        allowance = json.loads(lab.inside("a", "cat", ALLOWANCE))
        lab.inside("a", "tee", ALLOWANCE, stdin=json.dumps(allowance | {"at_s": allowance["at_s"] - 3600}))
        service.wait_for("Subject: second", within_s=90)
    finally:
        service.stop()
