"""The verbs of staging, before servers made of dicts; the copy's own program really runs."""

import json
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core.apply import gate
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import make_design
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.transition import write_layout
from tests.support.cli import Desk, Settled
from tests.support.fake_machine import Data

pytestmark = pytest.mark.slow

FILE = """name: bakery
hosts: {a: 10.77.0.11}
layers:
  edge: {}
  app: {source: site, command: serve, domains: [www.example.org]}
"""


@pytest.fixture(autouse=True)
def short_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    """A copy on these servers never reports that it is healthy, so waiting longer for it changes nothing."""
    monkeypatch.setattr(gate, "NON_VITAL_WAIT_S", 0.1)


@dataclass
class WithCopy(Settled):
    """A server whose copy lies in ``folder``."""

    folder: Path = Path()

    def answer(self, argv: tuple[str, ...], stdin: bytes) -> Output:
        """Run the copy's program."""
        if not argv[0].endswith("staging_app-tool"):
            return super().answer(argv, stdin)
        tool = (
            sys.executable,
            "-m",
            "holdfast.features.staging.engine.service.tool",
            f"{self.folder}/settings",
            argv[2],
        )
        done = subprocess.run(tool, input=stdin, capture_output=True, check=False)
        return Output(done.returncode, done.stdout.decode(), done.stderr.decode())

    def _observe(self, request: Data) -> list[Data]:
        (event,) = super()._observe(request)
        made = {"exit_code": 0, "stdout": str(time.time() if "fill" in str(self.done) else ""), "stderr": ""}
        return [event | {"answer": event["answer"] | {"staging@a/made": made, "staging-blog@b/made": made}}]


def test_a_copy_is_made_promoted_and_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (source := tmp_path / "desk/site").mkdir(parents=True)
    (file := tmp_path / "desk/cluster.yaml").write_text(FILE)
    server = WithCopy("a", folder=tmp_path)
    desk = Desk(file.parent, monkeypatch, capsys, {"a": server})
    for text in "01":
        (source / "index.php").write_text(text)
        assert desk.holdfast("release", "-y")[0] == Exit.OK
    assert (desk.holdfast("staging", "create", answer="no")[0], load(file).stagings) == (Exit.ERROR, {})
    assert "done: https://staging.example.org/" in desk.holdfast("staging", "create", "-y")[2]
    assert "https://staging.example.org/  user staging, password " in desk.holdfast("staging", "login")[1]
    assert server.done[-1].endswith("staging.json fill")

    # These servers report no fence, as those of version 2.0 do, whose tool does not know the subcommand.
    assert "run holdfast apply" in desk.holdfast("staging", "open", "--for", "5min")[2]
    assert desk.holdfast("staging", "open")[0] == Exit.USAGE

    shutil.copytree(source, tmp_path / "code")
    settings = dict.fromkeys(("folder", "state", "release"), str(tmp_path)) | {"user": "root", "original": "root"}
    empty: Data = {"units": [], "listens": [], "files": {}, "files_in_code": [], "load": []}
    (tmp_path / "settings").write_text(json.dumps(settings | empty))
    listed = json.loads(server.answer(("staging_app-tool", "", "list"), b"").stdout)
    (tmp_path / "before.json").write_text(json.dumps(listed["now"]))
    for number, text in enumerate(("2", ""), 3):
        (tmp_path / "code/index.php").write_text(text)
        assert "index.php  changed" in desk.holdfast("staging", "status")[1]
        assert desk.holdfast("staging", "promote", "-y")[0] == Exit.OK
        assert ((source / "index.php").read_text(), len(desk.line())) == (text, number)
    (source / "index.php").write_text("mine")
    (tmp_path / "code/index.php").write_text("theirs")
    assert "index.php: you have changed it, too" in desk.holdfast("staging", "promote", "-y")[2]

    assert desk.holdfast("staging", "remove", "-y")[0] == Exit.OK
    assert "staging" not in (file.parent / ".holdfast/vault.json").read_text()
    assert desk.holdfast("staging", "status")[0] == Exit.USAGE


def test_a_second_copy_may_bring_a_mail_relay_to_another_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("site", "blog"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "index.php").touch()
    blog = "  blog: {kind: app, hosts: [b], source: blog, command: serve, domains: [blog.example.org]}\n"
    two = FILE.replace("11}", "11, b: 10.77.0.12}").replace("edge: {", "edge: {hosts: [a]")
    (tmp_path / "cluster.yaml").write_text(two.replace("app: {", "app: {hosts: [a], ") + blog)
    desk = Desk(tmp_path, monkeypatch, capsys, {name: WithCopy(name) for name in "ab"})
    for text in "01":
        (tmp_path / "site/index.php").write_text(text)
        assert desk.holdfast("release", "--app", "app", "-y")[0] == Exit.OK
    assert "done: " in desk.holdfast("staging", "create", "--app", "app", "-y")[2]
    # These servers need no change, so no apply has noted the first relay.
    write_layout(tmp_path / ".holdfast", layout_of(make_design(load(tmp_path / "cluster.yaml"))))
    _, shown, said = desk.holdfast("staging", "create", "--app", "blog", "-y")
    assert "done: " in said
    assert "b joins exim" in shown
