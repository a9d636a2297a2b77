"""ShellCheck finds nothing in templates, golden files, the commands of probes, scripts and examples."""

import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from jinja2 import ChainableUndefined, Environment, FileSystemLoader

from holdfast.core.registry import registry
from tests.support import project
from tests.support.layouts import probes

SHELLCHECK = str(Path(sys.executable).with_name("shellcheck"))
SHEBANG = re.compile(rb"#!(/usr)?/bin/(env )?(ba)?sh\b")
Scripts = Iterator[tuple[str, str]]


class Given(ChainableUndefined):
    """Any value of a template: one word, true, and a list of one."""

    def __str__(self) -> str:
        return "given"

    def __bool__(self) -> bool:
        return True

    def __iter__(self) -> Iterator["Given"]:
        return iter([self])

    def __call__(self, *_: object) -> "Given":  # type: ignore[override]
        return self


class Absent(Given):
    """The same, but false: the other branch of every condition."""

    def __bool__(self) -> bool:
        return False


def templates() -> Scripts:
    """Yield every template with all options on, and with all off: a golden file has only one of its variants."""
    for value in (Given, Absent):
        jinja = Environment(undefined=value, trim_blocks=True, lstrip_blocks=True, keep_trailing_newline=True)
        jinja.filters["sh"] = str
        for path in sorted(project.in_components("templates/*.sh.j2")):
            jinja.loader = FileSystemLoader(path.parent)
            # A stand-in cannot know into how many names a loop unpacks it.
            source = re.sub(r"\{% for (\w+), \w+ in", r"{% for \1 in", path.read_text())
            yield f"{path.relative_to(project.ROOT)}/{value.__name__}", jinja.from_string(source).render()


def files() -> Scripts:
    """Yield the golden files, scripts and examples that are shell."""
    for folder in (
        *project.in_components("golden"),
        *(project.ROOT / each for each in (".ci", "scripts", "examples")),
    ):
        for path in filter(Path.is_file, sorted(folder.rglob("*"))):
            if path.suffix == ".sh" or SHEBANG.match(path.read_bytes()):
                yield str(path.relative_to(project.ROOT)), path.read_text()


def commands() -> Scripts:
    """Yield what probes give to ``sh -c``."""
    for component in registry():
        for name, probe in probes(component).items():
            argv = probe.collect.options.get("argv", ())
            for shell, option, script in zip(argv, argv[1:], argv[2:], strict=False):
                if shell in ("sh", "bash") and option == "-c":
                    yield f"{component}/{name}", f"#!/bin/{shell}\n{script}"


def findings(scripts: Scripts, folder: Path, ignored: tuple[str, ...] = ()) -> str:
    # Each text once. Debian's sh is dash.
    names = {text: name for name, text in scripts}
    for text, name in names.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        dialect = "# shellcheck shell=dash\n" if "bash" not in text[:200] else ""
        first, _, rest = text.partition("\n")
        (folder / name).write_text(f"{first}\n{dialect}{rest}" if first.startswith("#!") else dialect + text)
    # SC1091: it cannot follow into a file that only a server has.
    ignored = ("SC1091", *ignored)
    argv = (
        SHELLCHECK,
        "--norc",
        "--wiki-link-count=0",
        "-P",
        "SCRIPTDIR",
        f"--exclude={','.join(ignored)}",
        *names.values(),
    )
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, timeout=120)
    assert bool(done.returncode) == bool(done.stdout + done.stderr)
    return done.stdout + done.stderr


# The stand-in for values is no list (SC2043) and no number (SC2170).
@pytest.mark.slow
@pytest.mark.parametrize(("scripts", "ignored"), [(templates, ("SC2043", "SC2170")), (files, ()), (commands, ())])
def test_shellcheck_finds_nothing(scripts: Callable[[], Scripts], ignored: tuple[str, ...], tmp_path: Path) -> None:
    if found := findings(scripts(), tmp_path, ignored):
        pytest.fail(found, pytrace=False)


def test_a_fault_is_found(tmp_path: Path) -> None:
    assert "SC2086" in findings(iter([("bad", "#!/bin/sh\nrm -r $1\n")]), tmp_path)
