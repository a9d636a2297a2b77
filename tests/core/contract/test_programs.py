"""The program for servers is complete, and a daemon restarts only when its own code changes."""

import ast
import inspect
import io
import json
import re
import subprocess
import sys
import tokenize
from pathlib import Path

import pytest

from holdfast import catalog
from holdfast.core.contract import programs
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Program
from holdfast.core.contract.programs import NODE, is_launcher, program_sources, strip_comments, with_imports
from holdfast.core.registry import registry
from holdfast.host import node
from holdfast.host.probe_runner import load_function
from tests.support import project
from tests.support.layouts import design, home

IMPORT_ALL = """
import importlib, sys, unittest.mock
sys.path.insert(0, sys.argv[1])
sys.modules["pymysql"] = unittest.mock.MagicMock()
for name in sys.argv[2:]:
    importlib.import_module(name)
"""
LAYOUT_TOKENS = (tokenize.NL, tokenize.NEWLINE, tokenize.INDENT, tokenize.DEDENT, tokenize.ENDMARKER)


def module_names() -> list[str]:
    paths = (path for path in program_sources() if not path.endswith("__init__.py"))
    return [path.removesuffix(".py").replace("/", ".") for path in paths]


@pytest.mark.slow
def test_the_program_needs_only_the_standard_library_and_pymysql(tmp_path: Path) -> None:
    for path, source in program_sources().items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(source)
    argv = [sys.executable, "-BIS", "-W", "error", "-c", IMPORT_ALL, str(tmp_path), *module_names()]
    result = subprocess.run(argv, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr


@pytest.mark.slow
def test_no_import_escapes_the_regular_expression() -> None:
    modules = project.modules()
    for name in module_names():
        imported_names = {entry.target for entry in project.imports(modules[name])} & modules.keys()
        plain_modules = {imported for imported in imported_names if modules[imported].stem != "__init__"}
        assert plain_modules <= set(with_imports(name)), name


def test_every_host_gets_the_program_once() -> None:
    cluster = design("nine")
    owners = [member.host for member, parts in cluster.parts.items() for part in parts if isinstance(part, Program)]
    assert sorted(owners) == sorted(host.name for host in cluster.spec.hosts)


@pytest.mark.parametrize("component", list(registry()))
def test_launchers_and_units_name_subcommands_that_exist(component: str) -> None:
    files = [part for part in home(component).parts[Member(component, "a")] if isinstance(part, File)]
    commands = [line.split() for file in files for line in re.findall(rf"{NODE} (.*)", file.content)]
    for launcher in (file for file in files if is_launcher(file) and file.path != NODE):
        commands.append(json.loads(re.findall(r"main\((.*) \+", launcher.content)[0]))
    for name, *arguments in commands:
        if arguments:
            assert node.find_module(name, arguments[0]) or node.find_module(name, "__main__"), (name, arguments)
        else:
            assert re.search(rf"^  {name}\b", node.format_subcommands(), re.MULTILINE)


def test_the_catalog_lists_every_component_under_its_own_name():
    assert {path.parent for path in project.SRC.glob("**/golden")} == set(project.COMPONENTS.values())
    assert [component.name for component in registry().values()] == sorted(catalog.COMPONENTS)


@pytest.mark.parametrize("line", (project.DATA / "probes-1.1.txt").read_text().splitlines()[1:])
def test_the_program_runs_the_probes_that_1_1_wrote_to_a_server(line):
    name, *options = line.split()
    function = load_function({"function": name, "options": {}}).func
    assert function.__module__ in module_names()
    assert catalog.locate_module(name.partition(":")[0]) in module_names()
    is_reader = ".service." not in name and "collectors:" not in name
    inspect.signature(function).bind(*["answer"] * is_reader, **dict.fromkeys(options))


def list_tokens(source: str) -> list[tokenize.TokenInfo]:
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    return [token for token in tokens if token.type not in LAYOUT_TOKENS]


def find_docstring_lines(source: str) -> set[int]:
    kinds = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
    definitions = [definition for definition in ast.walk(ast.parse(source)) if isinstance(definition, kinds)]
    docstrings = [definition.body[0] for definition in definitions if ast.get_docstring(definition) is not None]
    return {line for docstring in docstrings for line in range(docstring.lineno, (docstring.end_lineno or 0) + 1)}


@pytest.mark.slow
def test_stripping_removes_exactly_what_python_takes_for_comments_and_docstrings() -> None:
    for path, source in program_sources().items():
        docstring_lines = find_docstring_lines(source)
        expected = [
            (token.string, token.start[1])
            for token in list_tokens(source)
            if token.type != tokenize.COMMENT and token.start[0] not in docstring_lines
        ]
        assert [(token.string, token.start[1]) for token in list_tokens(strip_comments(source))] == expected, path


@pytest.mark.parametrize(
    ("module", "old", "new", "restarts"),
    [
        ("engines.database.postgres.service.guard", '"""', '"""Another word. ', False),
        ("engines.database.postgres.service.guard", "\ndef ", "\n# Isn't this a comment?\n\ndef ", False),
        ("engines.database.postgres.service.guard", "\ndef ", '\nSCRIPT = """\n# Text.\n"""\ndef ', True),
        ("engines.database.postgres.service.patroni_api", "\ndef ", "\nLIMIT = 1\ndef ", True),
        ("host.errors", "\nclass ", "\nLIMIT = 1\nclass ", True),
        ("engines.database.postgres.service.restore", "\ndef ", "\nLIMIT = 1\ndef ", False),
    ],
)
def test_a_daemon_restarts_only_for_the_code_that_it_imports(
    monkeypatch: pytest.MonkeyPatch, module: str, old: str, new: str, restarts: bool
) -> None:
    before, read_source = programs.code_digest_file("guard.service", "postgres guard"), programs.module_source
    assert old in read_source(f"holdfast.{module}")

    def read_edited_source(name: str) -> str:
        return read_source(name).replace(old, new, 1) if name == f"holdfast.{module}" else read_source(name)

    monkeypatch.setattr(programs, "module_source", read_edited_source)
    assert (programs.code_digest_file("guard.service", "postgres guard") != before) is restarts
