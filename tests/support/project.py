"""The source of this project as the house rules see it: files, imports, functions, words."""

import ast
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DATA = ROOT / "tests" / "data"
SRC = ROOT / "src" / "holdfast"
COMPONENTS = SRC / "components"
PACKAGE = "holdfast"
# What tools leave behind.
MADE = {".git", ".venv", ".holdfast", "__pycache__", ".mypy_cache", ".ruff_cache", ".pytest_cache", ".hypothesis"}
MADE |= {"holdfast_ha.egg-info"}
# Folders whose Python files and scripts obey the size rules.
RULED = ("src", "tests", "scripts", "examples", "benchmarks", ".ci")

Function = ast.FunctionDef | ast.AsyncFunctionDef
Definition = Function | ast.ClassDef
# Words said outside their home that are tolerated, each with its reason.
SAID_OUTSIDE = {
    # Debian's package would make a database of its own while the image is built, before any design is applied.
    ("src/holdfast/lab/image.py", "postgresql"),
    # The name of the Python client that speaks to any cache of this kind; nowhere else is it imported.
    ("src/holdfast/wire/cache.py", "redis"),
    *(("src/holdfast/design/planning/software.py", each) for each in ("postgres", "postgresql", "galera", "mariadb")),
    ("src/holdfast/design/planning/software.py", "redis"),  # People name what they have; `init` finds its engine.
    # A Compose file names images, and this module finds their engines.
    *(
        ("src/holdfast/moving/compose/stores.py", each)
        for each in ("postgres", "postgresql", "galera", "mariadb", "redis", "valkey", "nginx", "haproxy")
    ),
    *(("src/holdfast/moving/compose/variables.py", each) for each in ("postgres", "mariadb", "redis")),
    # A project names its drivers, and its settings name the engines to its framework.
    *(("src/holdfast/moving/project/stores.py", each) for each in ("postgres", "postgresql", "mariadb", "redis")),
    *((f"src/holdfast/moving/project/{name}", "redis") for name in ("django.py", "php.py")),
    *(("src/holdfast/moving/project/templates/django-settings.j2", each) for each in ("postgresql", "redis")),
    # A base image of that name listens on port 80.
    ("src/holdfast/moving/project/dockerfile.py", "nginx"),
    # An import runs the program rsync, not the component that mirrors files to a second site with it.
    *((f"src/holdfast/{path}", "rsync") for path in ("moving/transfer.py", "components/app/build.py")),
    # So do the first start and the restore of a container's volume.
    *((f"src/holdfast/components/app/service/{name}.py", "rsync") for name in ("seeding", "volumes")),
    ("src/holdfast/components/restic/service/placing.py", "rsync"),
    # And a live import, which also looks for the program on the old server.
    *((f"src/holdfast/components/importer/{path}", "rsync") for path in ("build.py", "service/folders.py")),
    *((f"src/holdfast/moving/{path}", "rsync") for path in ("old_server_check.py", "service/survey.py")),
    # The TLS proxy is a second process of the same program, which must start before the routers.
    *(
        (f"src/holdfast/components/tlsproxy/{path}", "haproxy")
        for path in ("build.py", "templates/listening.lua.j2", "templates/proxy.service.j2")
    ),
    # What HAProxy calls the service that tells its own metrics.
    ("src/holdfast/components/haproxy/templates/haproxy.cfg.j2", "prometheus"),
}


@dataclass(frozen=True, slots=True)
class Import:
    """One import of a module of ours or of others, with the place where it stands."""

    source: str
    target: str
    line: int
    lazy: bool


@cache
def committed() -> tuple[Path, ...]:
    """Return every file that is or would be committed; without git every file that is not made by tools."""
    argv = ["git", "-c", "safe.directory=*", "ls-files", "-co", "--exclude-standard"]
    try:
        listed = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    except (FileNotFoundError, subprocess.CalledProcessError):
        listed = [name(path) for path in ROOT.rglob("*") if not MADE & set(path.relative_to(ROOT).parts)]
    return tuple(path for each in sorted(set(listed)) if (path := ROOT / each).is_file())


@cache
def ruled() -> tuple[Path, ...]:
    """Return the Python files and scripts that obey the size rules."""
    return tuple(path for path in committed() if name(path).split("/")[0] in RULED and is_program(path))


def is_program(path: Path) -> bool:
    """Return whether a file is Python or a script."""
    return path.suffix in (".py", ".sh") or (path.suffix == "" and path.read_bytes()[:2] == b"#!")


def python(folder: str = "src") -> tuple[Path, ...]:
    """Return all committed Python files below a folder."""
    return tuple(path for path in committed() if path.suffix == ".py" and name(path).startswith(f"{folder}/"))


@cache
def name(path: Path) -> str:
    """Return a file's name as it is printed: relative to the project."""
    return path.relative_to(ROOT).as_posix()


@cache
def text(path: Path) -> str:
    """Return the contents of a file; bytes that are not UTF-8 are replaced."""
    return path.read_text(errors="replace")


@cache
def tree(path: Path) -> ast.Module:
    """Return the syntax tree of a Python file."""
    return ast.parse(path.read_text(), filename=str(path))


@cache
def nodes(path: Path) -> tuple[ast.AST, ...]:
    """Return every node of a Python file; many rules look at them."""
    return tuple(ast.walk(tree(path)))


def module(path: Path) -> str:
    """Return the dotted name of a file of ours: ``holdfast.wire.ssh``."""
    parts = path.relative_to(SRC.parent).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@cache
def modules() -> dict[str, Path]:
    """Return every module of ours by its dotted name."""
    return {module(path): path for path in python() if path.is_relative_to(SRC)}


@cache
def functions(path: Path) -> tuple[Function, ...]:
    """Return every function and method of a file, nested ones too."""
    return tuple(node for node in nodes(path) if isinstance(node, Function))


def length(node: Definition) -> int:
    """Return the number of lines of a definition."""
    return (node.end_lineno or node.lineno) - node.lineno + 1


@cache
def imports(path: Path) -> tuple[Import, ...]:
    """Return every import of a file of ours; names taken from a package count as its modules where they are."""
    found = [node for node in nodes(path) if isinstance(node, ast.Import | ast.ImportFrom)]
    # Few files have any that is indented: only these are searched once more.
    indented = any(node.col_offset for node in found)
    lazy = {id(inner) for function in functions(path) if indented for inner in ast.walk(function)}
    return tuple(
        Import(module(path), target, node.lineno, id(node) in lazy)
        for node in found
        for target in targets(module(path), path.name == "__init__.py", node)
    )


def targets(importer: str, is_package: bool, node: ast.Import | ast.ImportFrom) -> Iterator[str]:
    """Yield the full names of the modules that one import statement loads."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
        return
    steps = node.level - 1 if is_package else node.level
    base = ".".join(importer.split(".")[: -steps or None]) if node.level else ""
    base = ".".join(part for part in (base, node.module or "") if part)
    for alias in node.names:
        full = f"{base}.{alias.name}"
        yield full if full in modules() else base


def layer(target: str) -> str:
    """Return the layer of a module: the first word below our package; "" for the package itself and for others."""
    words = target.split(".")
    return words[1] if words[0] == PACKAGE and len(words) > 1 else ""


def docstrings(path: Path) -> set[int]:
    """Return the identities of all nodes that are docstrings."""
    owners = (node for node in nodes(path) if isinstance(node, ast.Module | Definition) and node.body)
    first = (owner.body[0] for owner in owners)
    return {id(node.value) for node in first if isinstance(node, ast.Expr)}


def strings(path: Path) -> Iterator[tuple[int, str]]:
    """Yield every string of a Python file with its line; docstrings stay out."""
    silent = docstrings(path)
    for node in nodes(path):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in silent:
            yield node.lineno, node.value


def texts(path: Path) -> Iterator[tuple[int, str]]:
    """Yield every identifier and string of a Python file with its line; comments and docstrings stay out."""
    yield from strings(path)
    for node in nodes(path):
        line = getattr(node, "lineno", 0)
        for field in ("id", "attr", "arg", "name", "module", "asname"):
            if isinstance(found := getattr(node, field, None), str):
                yield line, found


def template_texts(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the lines of a template that are no comments."""
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if not line.lstrip().startswith(("#", ";", "//", "{#")):
            yield number, line


def words(text: str) -> set[str]:
    """Return the words of a text or identifier: ``find_etcd_member`` has three."""
    return set(re.findall(r"[a-z0-9]+", text.lower()))


def public(path: Path) -> Iterator[Definition]:
    """Yield the public functions, classes and methods of a file."""
    yield from public_in(tree(path).body)


def public_in(body: list[ast.stmt]) -> Iterator[Definition]:
    """Yield the public definitions among statements, those of public classes included."""
    for node in body:
        if isinstance(node, Definition) and not node.name.startswith("_"):
            yield node
            if isinstance(node, ast.ClassDef):
                yield from public_in(node.body)
