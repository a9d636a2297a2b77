"""Programs for servers start where they lie: beside each other, with Python's standard library and nothing else."""

import ast
import os
import re
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from holdfast.model.parts import Directory, File
from holdfast.model.programs import LIBRARY, host_library, with_imports
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100, acme: ops@example.org}
  shop:
    {kind: app, domains: [shop.example.org], source: shop, command: python3 -m shop, database: database, files: [up],
     cache: cache, workers: {mail: {command: python3 mail.py, single: true}}}
  database: {}
  newsdb: {kind: database}
  cache: {}
  backup: {}
  logs: {}
  metrics: {}
"""
# Loads each module and each script without running it; the first argument is the folder of all.
LOAD = """
import importlib, pathlib, runpy, sys
library = pathlib.Path(sys.argv[1])
sys.path[:0] = [str(library)]
for name in sys.argv[2:]:
    if name.endswith(".py"):
        importlib.import_module(name.removesuffix(".py").replace("/", "."))
    else:
        runpy.run_path(str(library / name), run_name="loaded")
"""


def programs(host: str) -> dict[str, str]:
    """Return the text of each program in Python on a host, by its path below the library."""
    files = [
        part
        for member, parts in build_design(TEXT).parts.items()
        for part in parts
        if isinstance(part, File) and member.host == host
    ]
    texts = {part.path.removeprefix(f"{LIBRARY}/"): part.content for part in files if part.path.startswith(LIBRARY)}
    # Patroni's prologue wants Patroni.
    return {
        path: text
        for path, text in texts.items()
        if (path.endswith(".py") and "sitecustomize" not in path) or text.startswith("#!/usr/bin/python3")
    }


@pytest.mark.slow
def test_every_program_finds_what_it_imports(tmp_path: Path) -> None:
    found = programs("a")
    assert {
        "postgres_tool/restore.py",
        "cache_tool/server.py",
        "holdfast_watch/dcs.py",
        "etcd-start",
    } <= found.keys()
    for path, text in found.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    # What readers of `members` import lies in a folder of their own.
    names = [path for path in found if not path.startswith("members/")]
    # -S: none of the packages that are installed here.
    argv = [sys.executable, "-S", "-W", "error", "-c", LOAD, str(tmp_path), *names]
    done = subprocess.run(argv, capture_output=True, text=True, env={"PATH": os.environ["PATH"]}, cwd=tmp_path)
    assert done.returncode == 0, done.stderr


SITES = """\
name: shop
sites: {north: {}, south: {standby: true}}
hosts:
  a: {address: 10.5.0.1, site: north}
  z: {address: 10.6.0.1, site: south}
layers:
  edge: {}
  app: {source: app, command: python3 main.py}
  database: {}
"""
# The fewest programs beside each other, and those that `TEXT` has not.
OTHERS = {
    "small": "name: s\nhosts: {a: 10.5.0.1}\nlayers: {edge: {}, app: {source: app, command: python3 main.py}}",
    "sites": SITES,
    "mariadb": TEXT.replace("database: {}", "database: {engine: galera}", 1).replace("  newsdb", "  # newsdb"),
}


@cache
def imported(text: str) -> list[set[str]]:
    """Return for each import of a module of Holdfast the files of which one must be there."""
    nodes = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.ImportFrom)]
    ours = [(str(node.module).replace(".", "/"), each.name) for node in nodes for each in node.names]
    return [{f"{module}.py", f"{module}/{name}.py"} for module, name in ours if module.startswith("holdfast/")]


@pytest.mark.parametrize("text", [TEXT, *OTHERS.values()], ids=["all", *OTHERS])
def test_what_a_program_imports_is_on_its_host_and_in_its_path(text: str) -> None:
    whole = build_design(text)
    for host in whole.spec.hosts:
        there = {
            p.path: p for member in whole.members_on(host.name) for p in whole.parts[member] if isinstance(p, File)
        }
        assert there[f"{LIBRARY}/holdfast/host/files.py"].early, "a timer may start a program as soon as it is there"
        everything = "\n".join(each.content for each in there.values())
        for path, file in there.items():
            is_script = file.content.startswith("#!/usr/bin/python3")
            needed = imported(file.content) if is_script or path.endswith(".py") else []
            assert all(any(f"{LIBRARY}/{each}" in there for each in one) for one in needed), path
            if needed and is_script:
                # It finds them beside itself, unless Python is told not to look there.
                assert str(Path(path).parent) == LIBRARY
                assert not re.match(r"#!\S+ -\w*[IP]", file.content), path
                assert not re.search(rf"python3 (-\w+ )*-\w*[IP]\w* (-\w+ )*{path}\s", everything), path


def test_the_cache_has_its_new_programs_before_an_upgrade_switches_it_over() -> None:
    whole = build_design(TEXT)
    early = {
        part.path for part in whole.parts[whole.members_of("cache.shop")[0]] if isinstance(part, File) and part.early
    }
    assert {f"{LIBRARY}/cache_tool/{name}.py" for name in ("handover", "cache")} <= early


def test_the_library_has_its_folders_and_each_module_follows_its_imports() -> None:
    folders = {part.path for part in host_library() if isinstance(part, Directory)}
    written: set[str] = set()
    for path in (Path(part.path) for part in host_library() if isinstance(part, File)):
        name = ".".join(path.relative_to(LIBRARY).with_suffix("").parts)
        written.add(name)
        assert str(path.parent) in folders
        assert set(with_imports(name)) <= written
