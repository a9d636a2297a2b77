"""Write the sample of a commit's stored data, with that commit's own code: python scripts/format_sample.py COMMIT

The commit's command line runs against the imitated servers of its own tests. See tests/data/formats/README.md.
"""

import base64
import getpass
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
CLUSTER = """\
name: sample
hosts: {a: {address: 10.77.0.11}, b: {address: 10.77.0.12}, c: {address: 10.77.0.13}}
layers:
  edge: {hosts: [a, b, c], vip: 10.77.0.100}
  app: {hosts: [a, b, c], source: app, command: python3 app.py, database: database}
  database: {hosts: [a, b, c]}
  cache: {hosts: [a, b, c]}
"""


def find(*names: str) -> Any:
    """Return the first MODULE:NAME that the commit has, or None."""
    for module, name in (each.split(":") for each in names):
        with suppress(ImportError, AttributeError):
            return getattr(import_module(module), name)
    return None


def write_first_state(file: Path) -> None:
    """Write the state of the first commit, whose tests had no imitated servers for the command line."""
    design = find("holdfast.design.design:make_design")(find("holdfast.design.load:load")(file))
    vault, releases = find("holdfast.runner.vault:Vault").beside(file), find("holdfast.runner.releases:Releases")
    vault.values_for(design, datetime.now(UTC))
    vault.save()
    for text in ("first", "second"):
        Path("app/app.py").write_text(text)
        digest = find("holdfast.design.load:source_digest")(Path("app"))
        with find("holdfast.runner.runs:recorded")(file, "release", design.digest):
            releases.beside(file).keep(digest, lambda: [("app.py", Path("app/app.py"), 0o644)])
            releases.beside(file).pin(digest)


def write_state(desk_class: Any, file: Path) -> None:
    """Put two releases live, and keep a server's sealed copy and ledger."""
    file.write_text(CLUSTER + "  backup: {}\n")
    if find("holdfast.engines.database.mariadb:__name__", "holdfast.components.galera:__name__"):
        file.write_text(file.read_text() + "  mariadb: {kind: database, engine: galera}\n")
    output = SimpleNamespace(readouterr=lambda: SimpleNamespace(out="", err=""))
    desk = desk_class(file.parent, find("pytest:MonkeyPatch")(), output)
    vault = find("holdfast.state.vault:Vault", "holdfast.runner.vault:Vault").beside(file)
    (getattr(vault, "set_operator_secret", None) or vault.give)("given/app/api_token", "a sample token")
    vault.save()
    for text in ("first", "second"):
        Path("app/app.py").write_text(text)
        assert desk.holdfast("release", "-y")[0] == 0
    Path("sealed").mkdir()
    for name, data in desk.machines["a"].kept.items():
        Path("sealed", name).write_bytes(base64.b64decode(data))


def write_sample(tree: Path) -> None:
    """Fill the current directory, using the code in ``tree``."""
    sys.path[:0] = [str(tree / "src"), str(tree / "tests"), str(tree)]
    vars(getpass)["getuser"], vars(socket)["gethostname"] = lambda: "operator", lambda: "computer"
    file = Path("cluster.yaml").resolve()
    file.write_text(CLUSTER)
    Path("app").mkdir()
    Path("app/app.py").write_text("first")
    if desk_class := find("clikit:Desk", "tests.clikit:Desk", "tests.support.cli:Desk"):
        write_state(desk_class, file)
    else:
        file.write_text(CLUSTER.replace(", database: database", ""))
        write_first_state(file)
    if prices := find("holdfast.features.init.planning.prices:PRICES", "holdfast.design.planning.prices:PRICES"):
        Path("prices.yaml").write_text(prices)
    if (tree / "examples/plans").exists():
        shutil.copytree(tree / "examples/plans", "answers", ignore=shutil.ignore_patterns("*.md"))


def write_archive(commit: str, name: str, write: Callable[[Path], None]) -> None:
    """Save what ``write`` puts into the current directory as a sample. It gets the folder with the commit's files."""
    with tempfile.TemporaryDirectory() as old_tree, tempfile.TemporaryDirectory() as sample:
        source = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", old_tree], input=source, check=True)
        os.chdir(sample)
        write(Path(old_tree))
        target = ROOT / f"tests/data/formats/{name}.tar.xz"
        subprocess.run(["tar", "--numeric-owner", "--sort=name", "-cJf", target, "."], check=True)


if __name__ == "__main__":
    write_archive(sys.argv[1], sys.argv[1], write_sample)
