"""Every pair of commands that write the state, the second one run while the first waits at a prompt or a lock."""

import base64
import fcntl
import json
import random
import re
import shutil
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.cli.dispatch import load_command
from holdfast.cli.verbs import LOOK, all_verbs
from holdfast.common.errors import Exit
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design
from holdfast.ssh.client import HostKey
from holdfast.state import sealing
from holdfast.state.releases import Releases
from holdfast.state.vault import RECOVERY
from tests.support import effort
from tests.support.cli import Desk, Settled
from tests.support.fake_machine import Data

SEED = 103
FILE = """\
name: bakery
hosts: {a: 10.77.0.11, b: 10.77.0.12}
layers:
  edge: {vip: 10.77.0.100}
  app: {source: site, command: serve, database: none, domains: [www.example.org]}
  database: {}
  dcs: {hosts: [a]}
promises: {durability: availability}
"""
# The arguments of each command that writes the state. NAME stands for a variable that differs from run to run.
WRITERS = {
    "apply": "",
    "release": "",
    "release rollback": "",
    "secret set": "NAME",
    "secret remove": "NAME_OLD",
    "secret rotate": "",
    "join": "",
    "app restart": "",
    "backup run": "",
    "switchover": "--to b",
    "host replace": "b --host-key SHA256:new --skip-preflight",
    "staging create": "",
    "remove": "",
}
# These need real engines or machines. Each writes through the same functions as the command that stands in for it.
STAND_INS = {
    "backup run": ("backup prove", "host patch", "site switch"),
    "apply": ("app import", "app move", "lab demo"),
    "release": ("staging promote", "drill run", "drill prove"),
    "release rollback": ("restore",),
    "secret set": ("secret import",),
    "staging create": ("staging remove",),
    "secret rotate": ("secret recovery-key",),
    "remove": ("lab up", "lab down"),
}
# These write no state, and neither do the commands that the help lists under "Look".
READERS = {
    *("init", "check", "show design", "show config", "show schema", "show version", "mail retry", "mail drop"),
    *(
        "app run",
        "app shell",
        "app db",
        "app maintenance",
        "app purge",
        "staging open",
        "staging shut",
        "staging update",
        "staging run",
        "host exec",
        "drill list",
        "drill load",
    ),
    *("lab copy", "lab status", "lab shell", "lab outside", "lab heal", "lab power off", "lab power on"),
}
REFUSAL = "has been running|another command has changed|run holdfast apply"
CASES = list(product(WRITERS, WRITERS, ("prompt", "lock")))
random.Random(SEED).shuffle(CASES)
QUICK_CASES = effort.tries(60)


def test_every_command_is_known_to_write_the_state_or_not() -> None:
    """Add a new command to `WRITERS` if it can run on fake servers, and otherwise to one of the other tables."""
    writers = {*WRITERS, *(name for names in STAND_INS.values() for name in names)}
    commands = {name for name, verb in all_verbs().items() if verb.examples and verb.section != LOOK}
    assert writers | READERS == commands
    # The dispatcher finds the state folder, and guards it, by this parameter.
    assert all("file" in {param.name for param in load_command(name).params} for name in writers)


async def all_healthy(design: Design, _fleet: object, members: frozenset[Member]) -> dict[Member, Reading]:
    roles = {member: design.components[member.component].leading.roles for member in members}
    return {
        member: Reading(State.OK, role=next(iter(roles[member]), "") if member.host == "a" else "")
        for member in members
    }


@dataclass
class Terminals:
    """Runs commands in one folder, and keeps track of what the successful ones have promised."""

    desk: Desk
    at_pause: Callable[[str], None] = lambda _kind: None
    secrets: dict[str, str | None] = field(default_factory=dict)
    history: tuple[str, ...] = ()
    keys: list[str] = field(default_factory=list)

    def isatty(self) -> bool:
        return True

    def readline(self) -> str:
        self.at_pause("prompt")
        return "y\n"

    def vault(self) -> dict[str, str]:
        return dict(json.loads((self.desk.folder / ".holdfast/vault.json").read_text()))

    def run(self, command: str, name: str) -> tuple[int, str]:
        """Run a command to its end; return its exit code and its messages."""
        self.desk.monkeypatch.setattr(sys, "stdin", self)
        source = self.desk.folder / "site/index.php"
        if command == "release":
            source.write_text(name)
        elif command == "apply":
            # Give it something to ask about.
            self.desk.machines["b"].live = "another release"
        words = f"{command} {WRITERS[command]}".replace("NAME", name).split()
        exit_code, _, said = self.desk.holdfast(*words)
        assert (self.desk.folder / ".holdfast/vault.json").exists(), said
        self.keys.append(self.vault()[RECOVERY])
        if exit_code == Exit.OK:
            self.expect_effect(command, name)
        return exit_code, said

    def expect_effect(self, command: str, name: str) -> None:
        if command == "secret set":
            self.secrets[f"given/app/{name.lower()}"] = "typed"
        elif command == "secret remove":
            self.secrets[f"given/app/{name.lower()}_old"] = None
        elif command == "release":
            self.history += self.desk.line()[-1:]
        elif command == "release rollback":
            self.history = self.history[:-1]

    def assert_nothing_is_lost(self) -> None:
        vault, releases = self.vault(), Releases(self.desk.folder / ".holdfast")
        assert {name: vault.get(name) for name in self.secrets} == self.secrets
        assert self.desk.line() == tuple(dict.fromkeys(self.history))
        assert not any(releases.missing_digests(release) for release in self.history)
        assert vault[RECOVERY] == list(dict.fromkeys(self.keys))[-1]
        for machine in (machine for machine in self.desk.machines.values() if machine.kept):
            sealed = base64.b64decode(machine.kept[sealing.CURRENT])
            assert {key for key in self.keys if sealing.open_current(key, sealed)} == {vault[RECOVERY]}


def pause_at_locks(terminals: Terminals, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pause before each lock of the folder is taken, and before that of each server."""
    take_server_lock = Settled._hold

    def flock(file: int, operation: int) -> None:
        terminals.at_pause("lock")
        fcntl.flock(file, operation)

    def hold(machine: Settled, request: Data) -> list[Data]:
        terminals.at_pause("lock")
        return take_server_lock(machine, request)

    monkeypatch.setattr("holdfast.state.folder.fcntl", SimpleNamespace(**vars(fcntl) | {"flock": flock}))
    monkeypatch.setattr(Settled, "_hold", hold)


@pytest.fixture(scope="module")
def prepared() -> dict[str, Any]:
    """The folder and the servers that every case starts from, once the first case has made them."""
    return {}


@pytest.fixture
def terminals(
    prepared: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Terminals:
    """A cluster with three releases, two secrets that can be removed, and one that the servers do not have yet."""
    (folder := tmp_path / "desk").mkdir()
    made = Terminals(Desk(folder, monkeypatch, capsys, {name: Settled(name, live="nothing") for name in "ab"}))
    for module in ("core.cluster", "core.apply.gate"):
        monkeypatch.setattr(f"holdfast.{module}.observe", all_healthy)
    monkeypatch.setattr("holdfast.core.remote_tasks.wait_for", AsyncMock())
    monkeypatch.setattr("holdfast.features.replace.steps.refuse_irreplaceable", Mock())
    monkeypatch.setattr(
        "holdfast.features.replace.steps.fetch_host_key", AsyncMock(return_value=HostKey("k", "SHA256:new"))
    )
    monkeypatch.setattr("holdfast.features.secrets.command.getpass", lambda _prompt: made.readline() and "typed")
    pause_at_locks(made, monkeypatch)
    if not prepared:
        (folder / "site").mkdir()
        (folder / "cluster.yaml").write_text(FILE)
        steps = [("release", "1"), ("secret set", "FIRST_OLD"), ("secret set", "SECOND_OLD"), ("release", "2")]
        for command, name in (*steps, ("release", "3"), ("secret set", "UNSENT")):
            (folder / "site/index.php").touch()
            assert (result := made.run(command, name))[0] == Exit.OK, result
        prepared.update(folder=shutil.copytree(folder, tmp_path / "prepared"), machines=deepcopy(made.desk.machines))
    shutil.copytree(prepared["folder"], folder, dirs_exist_ok=True)
    made.desk.machines = deepcopy(prepared["machines"])
    made.history, made.keys = made.desk.line(), [made.vault()[RECOVERY]]
    made.secrets = {name: text for name, text in made.vault().items() if name.startswith("given/")}
    return made


def overlap(terminals: Terminals, first: str, second: str, is_due: Callable[[str], bool]) -> dict[str, int]:
    """Run ``second`` at the first pause of ``first`` that is due, or else after it; return both exit codes."""
    results, source = {}, terminals.desk.folder / "site/index.php"

    def run_second() -> None:
        terminals.at_pause, text = lambda _kind: None, source.read_text()
        # A thread has its own event loop and context variables, as another process would.
        with ThreadPoolExecutor() as thread:
            results["second"] = thread.submit(terminals.run, second, "SECOND").result()
        source.write_text(text)

    terminals.at_pause = lambda kind: run_second() if is_due(kind) else None
    results["first"] = terminals.run(first, "FIRST")
    if "second" not in results:
        run_second()
    refusals = [said for exit_code, said in results.values() if exit_code != Exit.OK]
    assert len(refusals) < 2, refusals
    assert all(re.search(REFUSAL, said) for said in refusals), refusals
    terminals.assert_nothing_is_lost()
    return {position: exit_code for position, (exit_code, _) in results.items()}


@pytest.mark.parametrize(
    ("first", "second", "pause"),
    [*CASES[:QUICK_CASES], *(pytest.param(*case, marks=pytest.mark.slow) for case in CASES[QUICK_CASES:])],
)
def test_no_pair_loses_a_secret_or_a_release(terminals: Terminals, first: str, second: str, pause: str) -> None:
    # A command takes up to some dozens of locks. The seed chooses among them.
    chance = random.Random(f"{SEED} {first} {second}")
    overlap(terminals, first, second, lambda kind: kind == pause and (kind == "prompt" or chance.random() < 0.3))


@pytest.mark.slow
def test_a_backup_that_waited_during_a_rotation_does_not_bring_the_old_key_back(terminals: Terminals) -> None:
    exit_codes = overlap(terminals, "backup run", "secret rotate", lambda kind: kind == "prompt")
    assert (exit_codes, len(set(terminals.keys))) == ({"first": Exit.ERROR, "second": Exit.OK}, 2)
