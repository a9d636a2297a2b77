# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What root does for backups: it alone can open the store. In the server's folders the server's own user acts."""

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from holdfast.host.errors import Failed

from .facts import USER, Facts
from .kept import Kept, read_kept

# Without a session, which the journal would tell of each time.
AS_SERVER = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--")
TOOL = "/usr/local/lib/holdfast/galera-tool"
FACTS = "/etc/holdfast/galera.json"
OWNER = "galera"


def run(*argv: str) -> str:
    """Return what a command prints. Raises Failed with its last words."""
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", cwd="/")
    if done.returncode:
        raise Failed(" / ".join((done.stderr or done.stdout).strip().splitlines()[-3:]) or f"{argv[0]} failed")
    return done.stdout.strip()


def as_server(*argv: str) -> str:
    """Run a command as the server's user. Raises Failed."""
    return run(*AS_SERVER, *argv)


def ask(*words: str) -> Any:
    """Return what one of the other programs prints as JSON. Raises Failed."""
    return json.loads(as_server(TOOL, words[0], FACTS, *words[1:]))


def keep(facts: Facts, place: str, what: str, name: str, words: Iterable[str], *command: str) -> None:
    """Have a place keep what a command prints that the server's user runs. Raises Failed."""
    run(facts.store, "keep", place, OWNER, what, name, *words, "--", *AS_SERVER, *command)


def everything(facts: Facts) -> tuple[tuple[Kept, ...], dict[str, str]]:
    """Return what all places have together, and why some do not tell, by place. Raises Failed."""
    answers = json.loads(run(facts.store, "kept", OWNER))
    return read_kept(answers), {each["place"]: each["error"] for each in answers if each["error"]}


def bring(facts: Facts, kept: Kept, *command: str) -> None:
    """Give something that is kept to a command that the server's user runs. Raises Failed."""
    source = subprocess.Popen(
        [facts.store, "bring", kept.place, kept.id, kept.name], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    assert source.stderr
    done = subprocess.run([*AS_SERVER, *command], stdin=source.stdout, capture_output=True, cwd="/")
    said = source.stderr.read().decode(errors="replace").strip()
    if source.wait() or done.returncode:
        raise Failed(said or done.stderr.decode(errors="replace").strip() or f"{kept.name} cannot be read")


def make_folder(folder: Path) -> None:
    """Make an empty folder of the server's user. Raises Failed."""
    as_server("rm", "-rf", "--", str(folder))
    as_server("mkdir", "--parents", "--mode=700", str(folder))
