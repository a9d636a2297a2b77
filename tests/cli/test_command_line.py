"""The command line keeps its word: exit codes, errors as data, what a dash means, and nothing before its time."""

import ast
import asyncio
import io
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from holdfast.cli.dispatch import load_command
from holdfast.cli.options import print_json
from holdfast.cli.verbs import all_verbs
from holdfast.common.errors import Exit
from holdfast.features.run.steps import stream_command
from holdfast.ssh.local import LocalWire
from tests.support import project
from tests.support.cli import Desk

CLI = (sys.executable, "-m", "holdfast")
BROKEN = "name: Shop\nhosts: {a: 10.0.0.1}\nlayers:\n  database: {hosts: [b]}\n"


@pytest.fixture
def deserted(desk: Desk) -> Desk:
    """A cluster of which no host answers."""
    desk.down = set("abc")
    return desk


# Hosts that do not answer


def test_without_every_host_nobody_is_left_to_ask(desk: Desk) -> None:
    words = [word for host in "abc" for word in ("--without", host)]
    for verb in ("plan", "apply", "status", "check drift"):
        code, _, said = desk.holdfast(*verb.split(), *words)
        assert (code, "no host is left to ask" in said) == (Exit.USAGE, True)


def test_a_plan_that_nobody_answers_is_none(deserted: Desk) -> None:
    code, printed, said = deserted.holdfast("plan", "--out", "p.json")
    assert (code, printed) == (Exit.DEGRADED, "")
    assert "no host answered" in said
    assert "c (10.77.0.13): no answer on port 22" in said
    assert not (deserted.folder / "p.json").exists()


@pytest.mark.slow
def test_a_plan_that_misses_a_host_is_not_saved(desk: Desk) -> None:
    desk.down = {"c"}
    code, _, said = desk.holdfast("plan", "--out", "p.json")
    assert (code, "p.json was not written" in said) == (Exit.DEGRADED, True)
    assert not (desk.folder / "p.json").exists()
    assert desk.holdfast("plan", "--out", "p.json", "--without", "c")[0] == Exit.OK
    assert (desk.folder / "p.json").exists()


@pytest.mark.parametrize(
    "words", [("apply", "-y"), ("release", "-y"), ("switchover", "-y"), ("check", "drift"), ("plan",)]
)
def test_a_silent_cluster_has_one_exit_code(deserted: Desk, words: tuple[str, ...]) -> None:
    assert deserted.holdfast(*words)[0] == Exit.DEGRADED


@pytest.mark.slow
def test_a_plan_tells_ci_whether_something_changes(desk: Desk) -> None:
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.OK
    desk.machines["a"].live = "/opt/holdfast/app/releases/other"
    assert desk.holdfast("plan")[0] == Exit.OK
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.DRIFT


# Errors


def test_errors_are_data_where_data_was_asked_for(desk: Desk) -> None:
    (desk.folder / "bad.yaml").write_text(BROKEN)
    code, printed, said = desk.holdfast("check", "-f", "bad.yaml", "-o", "json")
    errors = json.loads(printed)["errors"]
    assert code == Exit.ERROR
    assert len(errors) > 1
    assert {(each["file"], each["line"]) for each in errors} >= {("bad.yaml", 1), ("bad.yaml", 4)}
    assert all(each["text"] and each["column"] > 0 for each in errors)
    assert f"bad.yaml:1:{errors[0]['column']}: {errors[0]['text']}" in said


def test_every_verb_with_data_has_its_errors_as_data(desk: Desk) -> None:
    tried = 0
    for words, verb in all_verbs().items():
        known = load_command(words).params if verb.examples else []
        if any("--output" in each.opts for each in known) and any("--file" in each.opts for each in known):
            needed = ["x"] * sum(each.param_type_name == "argument" and each.required for each in known)
            code, printed, said = desk.holdfast(*words.split(), *needed, "--file", "no/such.yaml", "-o", "json")
            assert (words, code) == (words, Exit.ERROR)
            assert json.loads(printed)["errors"][0]["text"] == "no such file"
            assert said.count("\n") == 1
            tried += 1
    assert tried > 8


@pytest.mark.slow
def test_a_wrong_word_is_answered_with_the_right_ones(desk: Desk) -> None:
    assert "'status'" in desk.holdfast("staus")[2]
    code, _, said = desk.holdfast("drill", "run", "leader-krash")
    assert (code, "did you mean 'leader-crash'?" in said) == (Exit.USAGE, True)
    code, _, said = desk.holdfast("host", "exec", "boss", "--", "true")
    assert (code, "known: leader" in said) == (Exit.USAGE, True)
    assert desk.holdfast("show", "topology", "--live")[0] == Exit.USAGE


def test_a_vault_that_cannot_be_read_is_one_sentence(desk: Desk) -> None:
    (desk.folder / ".holdfast").mkdir()
    (desk.folder / ".holdfast/vault.json").write_text("{")
    code, _, said = desk.holdfast("plan")
    assert (code, said.count("\n"), "vault.json cannot be read" in said) == (Exit.ERROR, 1, True)


def test_check_names_archives_that_a_php_site_does_not_serve(desk: Desk) -> None:
    (desk.folder / "php.yaml").write_text(
        "name: x\nhosts: {a: 10.77.0.11}\nlayers:\n  app: {source: site, php: public}\n"
    )

    def checked_with(*names: str) -> str:
        for path in (desk.folder / "site" / name for name in names):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        return desk.holdfast("check", "-f", "php.yaml", "-o", "json")[1]

    assert "not served" not in checked_with("public/index.php", "old.zip", "public/downloads/a.zip")
    said = checked_with("public/site.tar.gz", "public/backups/may.zip")
    assert "not served: 'public/site.tar.gz', 'public/backups/may.zip'" in said


# Streams


@pytest.mark.slow
def test_signs_that_a_terminal_does_not_know_are_replaced(desk: Desk) -> None:
    environment = os.environ | {"PYTHONIOENCODING": "latin-1"}
    done = subprocess.run([*CLI, "check"], capture_output=True, env=environment, check=False, timeout=200)
    assert (done.returncode, b"Traceback" in done.stderr) == (0, False)
    assert "? add off-site" in done.stdout.decode("latin-1")


def test_data_lose_no_sign(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = io.TextIOWrapper(io.BytesIO(), encoding="latin-1")
    monkeypatch.setattr("sys.stdout", stream)
    print_json({"flow": "a → b"})
    stream.flush()
    assert json.loads(stream.buffer.getvalue()) == {"flow": "a → b"}


def test_a_dash_is_standard_output_or_input(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    code, printed, _ = desk.holdfast("show", "topology", "--svg", "-")
    assert (code, printed.startswith("<svg")) == (Exit.OK, True)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO((desk.folder / "cluster.yaml").read_bytes())))
    code, printed, _ = desk.holdfast("check", "--explain", "-f", "-", "-o", "json")
    assert (code, json.loads(printed)["cluster"]) == (Exit.OK, "shop")
    assert not (desk.folder / "-").exists()


def opened(pid: int) -> Iterator[str]:
    """What a process has open at present."""
    for each in Path(f"/proc/{pid}/fd").iterdir():
        # Some of it is closed again before it is looked at.
        with suppress(FileNotFoundError):
            yield str(each.readlink())


@pytest.mark.slow
def test_ctrl_c_is_one_sentence(desk: Desk) -> None:
    """A folder that is watched has an address where nobody answers, so that the verb waits when it is interrupted."""
    watching = subprocess.Popen(
        [*CLI, "status", "--watch"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    while not any(each.startswith("socket:") for each in opened(watching.pid)):
        time.sleep(0.05)
    # The first socket is asyncio's own, and its loop is half made until the process sleeps.
    while "(running)" in Path(f"/proc/{watching.pid}/status").read_text():
        time.sleep(0.05)
    watching.send_signal(signal.SIGINT)
    _, said = watching.communicate(timeout=30)
    assert (watching.returncode, said) == (Exit.INTERRUPTED, "interrupted; nothing was changed\n")


def test_ctrl_c_while_a_verb_is_loaded_is_one_sentence(desk: Desk) -> None:
    def interrupted(_name: str) -> None:
        raise KeyboardInterrupt

    desk.monkeypatch.setattr("holdfast.cli.dispatch.import_module", interrupted)
    for words in (("apply",), ("backup", "run")):
        assert desk.holdfast(*words) == (Exit.INTERRUPTED, "", "interrupted; nothing was changed\n")


# Commands on servers


def test_a_server_cannot_control_the_terminal(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.features.run.steps.secrets.token_hex", lambda _: "mark")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    desk.machines["a"].says = "GET /\x1b]52;c;aWQ=\x07\nmark0\n"
    _, stdout, _ = desk.holdfast("host", "exec", "a", "--", "tail", "access.log")
    assert "a: GET /" in stdout
    assert "\x1b" not in stdout


def test_a_command_runs_wherever_a_role_is(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.features.run.steps.secrets.token_hex", lambda _: "mark")
    for name, (code, text) in {"a": (0, "one\n\ntwo\n"), "b": (4, "no end"), "c": (0, "")}.items():
        desk.machines[name].says = f"{text}\nmark{code}\n"
    code, printed, _ = desk.holdfast("host", "exec", "all", "--", "df", "-h")
    assert code == 4
    assert sorted(printed.splitlines()) == ["a: ", "a: one", "a: two", "b: no end"]
    assert desk.machines["a"].done[-1].endswith("mark df -h")
    desk.down = {"b"}
    code, printed, said = desk.holdfast("host", "exec", "database", "-o", "json", "--", "df")
    assert (code, "b (10.77.0.12): no answer" in said) == (Exit.DEGRADED, True)
    hosts = json.loads(printed)["hosts"]
    assert [(each["host"], each["exit_code"]) for each in hosts] == [("a", 0), ("b", None), ("c", 0)]
    assert desk.holdfast("host", "exec", "c", "--", "df")[0] == Exit.OK


@pytest.mark.parametrize(
    ("script", "lines", "code"),
    [
        ("echo one; echo; printf two >&2; exit 4", ["one", "", "two"], 4),
        ("echo; echo", ["", ""], 0),
        ("exit 1", [], 1),
        ('echo "$0" "$1"', ["a b $HOME;"], 0),
    ],
)
def test_lines_and_exit_codes_come_as_the_command_gave_them(script: str, lines: list[str], code: int) -> None:
    heard: list[str] = []
    assert asyncio.run(stream_command(LocalWire(), ("sh", "-c", script, "a b", "$HOME;"), heard.extend)) == code
    assert heard == lines


# The first file


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("192.0.2.11",),
        ("db1=192.0.2.11", "192.0.2.12", "192.0.2.13"),
        tuple(f"192.0.2.{n}" for n in range(11, 16)),
    ],
    ids=len,
)
def test_the_first_file_passes_its_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    folder = tmp_path / "2 Läden & Co"
    folder.mkdir()
    desk = Desk(folder, monkeypatch, capsys)
    assert desk.holdfast("init", *words)[0] == Exit.OK
    assert desk.holdfast("check")[0] == Exit.OK
    before = desk.files()
    code, _, said = desk.holdfast("init")
    assert (code, "already exists" in said, desk.files()) == (Exit.ERROR, True, before)


def test_a_wrong_address_leaves_no_first_file(desk: Desk) -> None:
    code, _, said = desk.holdfast("init", "-f", "new.yaml", "10.0.0.300")
    assert (code, "must be an IPv4 address" in said) == (Exit.USAGE, True)
    assert desk.holdfast("init", "-f", "new.yaml", "a=10.0.0.1", "a=10.0.0.2")[0] == Exit.USAGE
    assert not (desk.folder / "new.yaml").exists()


def test_the_first_application_answers(desk: Desk) -> None:
    assert desk.holdfast("init", "-f", "new.yaml")[0] == Exit.OK
    environment = os.environ | {"HOST": "127.0.0.1", "PORT": "18321"}
    with subprocess.Popen([sys.executable, "main.py"], cwd=desk.folder / "app", env=environment) as running:
        try:
            assert asked("http://127.0.0.1:18321/healthz").startswith("Hello from ")
        finally:
            running.terminate()


def asked(url: str) -> str:
    until_s = time.monotonic() + 30
    while True:
        try:
            with urllib.request.urlopen(url, timeout=5) as answer:
                return str(answer.read().decode())
        except OSError:
            if time.monotonic() > until_s:
                raise
            time.sleep(0.1)


# The list of verbs


def test_every_verb_is_loaded_by_its_name_and_has_examples() -> None:
    for words, verb in all_verbs().items():
        assert load_command(words).help, words
        assert all("holdfast" in each for each in verb.examples), words


@pytest.mark.parametrize("verb", ["apply", "release"])
def test_the_help_shows_flags_without_a_value(desk: Desk, verb: str) -> None:
    printed = desk.holdfast(verb, "--help")[1]
    assert "--yes" in printed
    assert "<bool>" not in printed


def test_the_list_of_verbs_loads_none_of_them() -> None:
    """Imports take longer than all else that such a command does."""
    imports = "import sys, holdfast.features.version.command, holdfast.cli.verbs"
    loaded = f"{imports}; holdfast.cli.verbs.all_verbs(); print([*sys.modules])"
    done = subprocess.run([sys.executable, "-c", loaded], capture_output=True, text=True, check=True, timeout=60)
    modules = set(ast.literal_eval(done.stdout))
    files = {
        name
        for name in modules & project.modules().keys()
        if project.modules()[name].stem not in ("__init__", "help")
    }
    light = ("aliases", "dispatch", "encoding", "options", "ownership", "terminal", "verbs")
    assert {name for name in files if project.layer(name) != "common"} == {
        "holdfast.features.version.command",
        *(f"holdfast.cli.{name}" for name in light),
    }
    assert not modules & {"holdfast.config.spec", "holdfast.core.contract.context"}
