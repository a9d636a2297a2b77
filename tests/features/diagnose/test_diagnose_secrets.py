"""`diagnose` prints no secret, whichever way its text comes from a server."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.cli.options import Format
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.inspection import Observation, Stage, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import Severity, mask_values
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.examination import Change, LogSummary
from holdfast.core.status.status import derive_status
from holdfast.features.diagnose import command
from holdfast.features.diagnose.steps import begin_examination, list_scopes
from holdfast.state.vault import Vault

SPEC = """\
name: shop
hosts: {a: 10.77.0.11}
layers:
  edge: {}
  app: {package: miniflux, command: miniflux}
"""
# Without digits, nothing shows that this word is a password.
PASSWORD = "MARKERabcdefGHIJKLmnopqrSTUVWXyz"
SECRETS = {PASSWORD: "long", "MARKER pin": "short", "first line\nMARKERsecondline\n": "file"}
LOG_TEXTS = [
    f"error: {PASSWORD} was refused",
    f"error: {'x ' * 98}{PASSWORD}",
    "error: MARKER pin was refused",
    "error: MARKERsecondline was refused",
    "error: no answer from postgres://me:MARKER/x@db/shop",
    "error: no route for /reset-password/MARKER",
]


@pytest.fixture(params=Format)
def output(request: pytest.FixtureRequest) -> Format:
    return request.param


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(Vault, "secret_names", lambda _vault: SECRETS)
    (tmp_path / "cluster.yaml").write_text(SPEC)
    return tmp_path / "cluster.yaml"


@pytest.mark.parametrize("text", LOG_TEXTS)
def test_a_current_problem(
    file: Path, output: Format, text: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def examine(cluster: Cluster):
        app, masked = Member("app", "a"), mask_values(text)
        readings = dict.fromkeys(cluster.design.members, Reading(State.OK))
        readings[app] = Reading(State.DOWN, reason=f"it crashes; its log says: {text}", has_cause=True)
        status = derive_status(cluster.design, readings)
        observation = Observation((), (Suspect(Strength.DECISIVE, masked, (masked,)),))
        return status, replace(
            begin_examination(list_scopes(cluster.design), status, 0),
            observations=((app, Stage.APPLICATION, observation),),
            logs=(LogSummary("a", "app", "app.service", masked, Severity.ERROR, 40, 29, 1, 0, None, 3600, 25),),
            changes=(Change("a", "app", "override", 30, masked),),
            gaps=(masked,),
        )

    monkeypatch.setattr(command, "examine", examine)
    command.diagnose(file=file, output=output)
    printed = capsys.readouterr().out
    assert "its log says: error: " in printed
    assert "MARKER" not in printed


@pytest.mark.parametrize("text", LOG_TEXTS)
def test_a_past_outage(
    file: Path, output: Format, text: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    now = datetime.now(UTC).replace(microsecond=0)

    async def logs(*_: object) -> list[LogLine]:
        return [LogLine(now, "a", "app.service", 3, line) for line in (text, f"{text}: Cannot allocate memory")]

    monkeypatch.setattr("holdfast.features.diagnose.command.search_logs", logs)
    command.diagnose(at=now.isoformat(), file=file, output=output)
    printed = capsys.readouterr().out
    assert "What happened first" in printed or '"first": {' in printed
    assert "MARKER" not in printed
    if output is Format.JSON:
        data = json.loads(printed)
        assert data.keys() == {"schema_version", "first", "others", "followed", "noticed", "errors"}
        assert data["first"].keys() == {"at", "host", "what", "remedy", "line", "times"}
