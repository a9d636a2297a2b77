"""The house rules of the ground floor, `host/`: what it needs, and what nobody else may do."""

import ast
import re
import sys
from pathlib import Path

from holdfast.core.contract.programs import with_imports
from tests.support import project
from tests.support.rules import core_files, must_be_empty, texts_of

# Who renames by itself, each with its reason.
RENAMES_ITSELF = {
    "host/files.py": "the one way",
    "core/contract/templates.py": "a cache that checks what it reads, of a part that may not import `host`",
    "testing/drills/service/switch.py": "a program that has nothing of ours beside it, in a folder on tmpfs",
    "engines/system/base/service/put_aside.py": "damaged data, perhaps to another disk; what comes back goes again",
    "engines/backup/restic/service/placing.py": (
        "thousands of files, perhaps to another disk, flushed once at the end"
    ),
    "features/app_import/service/publish.py": (
        "thousands of files, flushed before and after; it has nothing of ours beside it"
    ),
    "features/live_import/service/old_site.py": (
        "it runs on an old server, whose Python may be too old for `host/files.py`"
    ),
    "testing/lab/": "machines that are thrown away",
}
# Shell that moves files and need not flush them.
MOVES_UNFLUSHED = {
    "engines/backup/pgbackrest/faults.py": "a drill's own damage",
}


def test_the_library_and_what_it_takes_of_the_model_need_the_standard_library_only() -> None:
    library = [name for name in project.modules() if name.startswith("holdfast.host.")]
    shipped = {module for name in library for module in with_imports(name)}
    must_be_empty(
        (
            f"{each.source}:{each.line} imports {each.target}"
            for name in shipped
            for each in project.imports(project.modules()[name])
            if each.target.split(".")[0] not in sys.stdlib_module_names and each.target not in shipped
        ),
        "it runs on servers that have nothing but Python",
    )


def is_among(path: Path, names: dict[str, str]) -> bool:
    return path.relative_to(project.SRC).as_posix().startswith(tuple(names))


def renames(node: ast.AST) -> bool:
    if not isinstance(node, ast.Call) or not isinstance(node.func, ast.Attribute):
        return False
    if ast.unparse(node.func) in ("os.replace", "os.renames", "shutil.move"):
        return True
    # The `replace` of a path has one argument, that of a text two, that of a moment only named ones.
    return node.func.attr == "rename" or (node.func.attr == "replace" and len(node.args) == 1 and not node.keywords)


def test_nobody_else_renames_a_file_into_place() -> None:
    must_be_empty(
        (
            f"{project.name(path)}:{node.lineno}"
            for path in project.modules().values()
            if not is_among(path, RENAMES_ITSELF)
            for node in project.nodes(path)
            if isinstance(node, ast.Call) and renames(node)
        ),
        "a rename may reach the disk before the data, or never: use replace, move or link of holdfast.host.files",
    )


def test_shell_that_moves_files_flushes_them() -> None:
    def says(path: Path, command: str) -> bool:
        if f"{command} " not in project.text(path):
            return False
        return any(re.search(rf"(^|\s){command} [-\w\"{{]", text) for _, text in texts_of(path))

    must_be_empty(
        (
            project.name(path)
            for path in core_files()
            if says(path, "mv") and not says(path, "sync") and not is_among(path, MOVES_UNFLUSHED)
        ),
        "mv flushes nothing: sync the file before it, and the folder after it",
    )


# What `host/` has one way for: the names that do it otherwise, and the way.
ONE_WAY = {
    r"subprocess\.\w+|os\.(system|popen|spawn\w+|posix_spawnp?)": "host.commands, which demands a timeout",
    r"fcntl\.(flock|lockf)": "host.locks",
}
# Who does one of those by itself, each with its reason.
DOES_IT_ITSELF = {
    "host/": "the one way",
    "features/app_import/service/publish.py": (
        "it imports nothing of ours, and its flush takes as long as the data need"
    ),
    "features/live_import/service/old_site.py": "it runs on an old server, whose Python may be too old for `host/`",
    "features/live_import/service/survey.py": "it finds out whether an old server's Python is too old",
    "testing/drills/service/switch.py": (
        "it undoes a fault when nothing else of ours may work, so it imports nothing of ours"
    ),
}
# Who sleeps in a loop by itself, each with its reason.
PACES_ITSELF = {
    **DOES_IT_ITSELF,
    "engines/edge/keepalived/service/__main__.py": "checks at a fixed rate, with real-time priority",
    "engines/database/watcher/service/heartbeats.py": (
        "sleeps until a peer falls silent, then asks at the rate of beats"
    ),
    "engines/database/watcher/service/self_fencing.py": "looks four times as often while a peer is silent",
    "engines/database/watcher/service/hangs.py": "counts time in slices, so that a pause of this host is no timeout",
    "engines/database/watcher/service/local_dcs.py": "looks sooner on a suspicion, and rests after it has acted",
    "engines/system/base/service/inspection.py": "sends a fixed number of echo requests at a fixed rate",
    "engines/app/service/before_release.py": "a backoff: it announces each pause, and a list of them ends it",
}


def server_code() -> list[Path]:
    return [path for path in project.modules().values() if {"service", "host"} & set(path.parent.parts[-2:])]


def calls(node: ast.AST, names: str) -> list[ast.Call]:
    found = (each for each in ast.walk(node) if isinstance(each, ast.Call))
    return [each for each in found if re.fullmatch(names, ast.unparse(each.func))]


def test_code_on_servers_runs_commands_and_takes_locks_in_one_way() -> None:
    must_be_empty(
        (
            f"{project.name(path)}:{call.lineno}: use {way}"
            for path in server_code()
            if not is_among(path, DOES_IT_ITSELF)
            for names, way in ONE_WAY.items()
            for call in calls(project.tree(path), names)
        ),
        "what is written twice is mended once",
    )


def test_code_on_servers_waits_in_one_way() -> None:
    must_be_empty(
        (
            f"{project.name(path)}:{call.lineno}"
            for path in server_code()
            if not is_among(path, PACES_ITSELF)
            for loop in project.nodes(path)
            if isinstance(loop, ast.While | ast.For)
            for call in calls(loop, r"(time\.)?sleep")
        ),
        "a wait has an end, and says what it waits for: use host.waiting",
    )


def test_python_runs_in_utf8_mode_on_servers() -> None:
    # A server's locale may be Latin-1. The watcher's check reads JSON, which its tool always takes for UTF-8.
    start = re.compile(r'python3"?,?\s+"?-(?!\w*Xutf8|I", "-m", "json|m |I -S -c .import asyncio|c``)')
    must_be_empty(
        (str(path) for path in core_files() if start.search(path.read_text())), "start python3 with -Xutf8 first"
    )


def test_a_failed_write_names_its_file() -> None:
    # These write to /proc, or ignore a failure.
    exempt = {"priority", "templates"}
    operator_code = (path for path in set(project.modules().values()) - set(server_code()) if "lab" not in path.parts)
    must_be_empty(
        (
            f"{path}:{call.lineno}"
            for path in operator_code
            for call in calls(ast.parse(path.read_text()), r"(?!run\.|self\.).*\.write_(text|bytes)")
            if path.stem not in exempt
        ),
        "use files.write or files.replace: a full disk is otherwise reported without a path",
    )
