"""`holdfast check security` from the command to its report, before servers that are as they should be, or not."""

import json
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from holdfast.clients.http import HttpClient
from holdfast.common.debian import STABLE
from holdfast.common.errors import Exit
from holdfast.core.service.connect import OPEN, REFUSED, Target
from holdfast.features.audit import ports, tls
from holdfast.features.audit.lists import EXPLOITED_FILE
from holdfast.ssh.connection import NotSentError
from tests.support.audit import ANSWER, NOW, TRACKER, packed
from tests.support.cli import Desk, a_shop


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    a_shop(tmp_path)
    made = Desk(tmp_path, monkeypatch, capsys)
    for machine in made.machines.values():
        machine.tells = {"audit": ANSWER | {"lists_s": 4e9}, "connect": {"outcomes": []}}

    def only_ssh(targets: Sequence[Target], _wait_s: float = 0) -> dict[Target, str]:
        return {each: OPEN if each[1] == 22 else REFUSED for each in targets}

    async def no_internet(*_words: object, **_more: object) -> None:
        raise NotSentError("no route")

    monkeypatch.setattr(ports, "try_connections", only_ssh)
    monkeypatch.setattr(tls, "probe_endpoints", lambda *_: ())
    monkeypatch.setattr(HttpClient, "ask", no_internet)
    return made


def carried(folder: Path) -> str:
    """A folder with lists of vulnerabilities."""
    folder.mkdir()
    (folder / STABLE.codename).write_bytes(packed(TRACKER))
    (folder / EXPLOITED_FILE).write_text('{"vulnerabilities": [{"cveID": "CVE-2020-1"}]}')
    return str(folder)


@pytest.mark.slow
def test_an_audit_ends_with_a_report_and_knows_the_last_one(desk: Desk, tmp_path: Path) -> None:
    folder = carried(tmp_path / "usb")
    code, printed, said = desk.holdfast("check", "security", "--lists", folder, "-o", "json")
    first = json.loads(printed)
    assert (code, first["unknown"], first["former"]) == (Exit.DEGRADED, [], "")
    assert [(each["subject"], each["hosts"]) for each in first["findings"]] == [("openssl", ["a", "b", "c"])]
    report = Path(said.partition("the report: ")[2].partition(" (")[0])
    assert "openssl" in report.read_text()
    mended = {**ANSWER["packages"][0], "source_version": "3.5.5-1"}
    for machine in desk.machines.values():
        machine.tells["audit"] = machine.tells["audit"] | {"packages": [mended], "debians": ["libssl3t64"]}
    code, printed, _ = desk.holdfast("check", "security", "--lists", folder)
    assert code == Exit.OK
    assert "0 new, 1 gone" in printed


@pytest.mark.slow
def test_what_cannot_be_known_is_told(desk: Desk) -> None:
    desk.down = {"b"}
    for host in "ac":
        desk.machines[host].tells["audit"] = ANSWER | {"lists_s": 4e9, "packages": [], "debians": []}
    code, printed, _ = desk.holdfast("check", "security")
    assert code == Exit.UNKNOWN
    assert "the list of vulnerabilities: unknown (https://security-tracker.debian.org: no route)" in printed
    assert "b: b (10.77.0.12): no answer on port 22" in printed
    # A list that was fetched once is better than none, and says of when it is.
    kept = desk.folder / ".holdfast" / "lists"
    shutil.rmtree(kept)
    carried(kept)
    os.utime(kept / STABLE.codename, (NOW.timestamp() - 1e7,) * 2)
    assert "the list of vulnerabilities: unknown since 2026-08-31" in desk.holdfast("check", "security")[1]


def test_a_server_that_talks_nonsense_is_unknown(desk: Desk) -> None:
    desk.machines["c"].tells["audit"] = {"listening": "everything"}
    assert "c: c sent an invalid response" in desk.holdfast("check", "security")[1]
