"""No text of a project or a server controls the operator's terminal, whichever way it is printed."""

import ast
import json
import re
import subprocess
import sys
from io import StringIO

import pytest
from rich.table import Table
from rich.text import Text

from holdfast.cli import terminal
from holdfast.cli.options import print_json
from holdfast.cli.page import Page, make_line
from holdfast.cli.progress import Progress
from holdfast.common.event import Event
from tests.support.project import ROOT
from tests.support.terminal import terminal as real_terminal

# A window title, a C1 sequence, a carriage return, a backspace, and the controls of right-to-left text.
CONTROLS = "\x1b]0;title\x07\x9b2J\r\x08\x7f\u202e\u2066\u200f\u061c\u2028"
MARKUP = "[link=x]a[/link] [/] :bomb: ü"
TEXT = f"before{CONTROLS}after {MARKUP}"


def find_controls(output):
    return [char for char in output if not char.isprintable() and char != "\n"]


def as_table(text):
    table = Table()
    table.add_row(text)
    return table


PRINTERS = {
    "say": terminal.say,
    "error": terminal.print_error,
    "text": terminal.show,
    "styled": lambda text: terminal.show(Text(text, "bold")),
    "page": lambda text: terminal.show(Page((make_line((text, "dim")),))),
    "table": lambda text: terminal.stdout_console.print(as_table(text)),
    "console": lambda text: terminal.stderr_console.print(text),
    "plain": terminal.show_plain,
    "event": lambda text: terminal.print_event(Event(text)),
    "prompt": terminal.read_answer,
    "progress": lambda text: Progress(sys.stderr).say(text),
    "live": lambda text: Progress(sys.stderr).live(text),
    "json": print_json,
}


@pytest.mark.parametrize("name", PRINTERS)
def test_every_way_of_printing_drops_controls_and_ignores_markup(name, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", StringIO())
    PRINTERS[name](TEXT)
    output = "".join(capsys.readouterr())
    assert (find_controls(output), "before" in output, MARKUP in output) == ([], True, True)


def test_json_keeps_the_text_for_programs(capsys):
    print_json({TEXT: TEXT})
    assert json.loads(capsys.readouterr().out) == {TEXT: TEXT}


@pytest.mark.parametrize("words", [("plan", CONTROLS), ("plan", f"--{CONTROLS}"), ("check", "-f", CONTROLS)])
def test_a_file_name_among_the_arguments_is_cleaned(desk, words):
    code, printed, said = desk.holdfast(*words)
    assert (code != 0, "title" in said, find_controls(printed + said)) == (True, True, [])


@pytest.mark.slow
def test_a_crash_is_cleaned_too():
    script = (
        f"import holdfast.cli as cli; cli.app = lambda: exec('raise ValueError(text)'); text = {TEXT!a}; cli.main()"
    )
    said = subprocess.run((sys.executable, "-c", script), capture_output=True).stderr.decode()
    assert ("ValueError: before" in said, find_controls(said)) == (True, [])


@pytest.mark.slow
def test_a_real_terminal_gets_only_colours(tmp_path):
    compose = tmp_path / f"{CONTROLS}.yaml"
    compose.write_text("services: {web: {image: web, ports: ['80', '\u202e']}}")
    argv = ("init", "10.0.0.1", "--compose", str(compose), "-f", f"{tmp_path}/cluster.yaml")
    with real_terminal((sys.executable, "-m", "holdfast", *argv)) as window:
        window.wait()
    screen = re.sub(r"\x1b\[[\d;]*m|\r(?=\n)", "", window.screen.decode())
    assert ("title" in screen, find_controls(screen)) == (True, []), screen
    assert find_controls((tmp_path / "cluster.yaml").read_text()) == []


@pytest.mark.slow
def test_commands_print_only_through_the_terminal_module():
    source = ROOT / "src/holdfast"
    # These run on servers or as programs of their own. features/run relays a remote terminal, with its own filter.
    exempt = r"host/.*|.*/service/.*|demo-files/.*|testing/lab/(api/server|computer|slow_link)\.py|cli/terminal\.py"
    writer = r"print|Console|(typer|click)\.(s?echo|prompt|confirm)|rich\.print|sys\.std(out|err)(\.buffer)?\.write"
    calls = [
        f"{path}:{node.lineno}"
        for path in source.rglob("*.py")
        if not re.fullmatch(exempt, str(path.relative_to(source))) and re.search(writer, text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and re.fullmatch(writer, ast.unparse(node.func))
    ]
    assert calls == []
