"""A change of only comment lines rewrites a file, but neither reloads nor restarts its unit."""

import getpass
import grp
import os
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File
from holdfast.core.contract.templates import MANAGED_HEADER
from holdfast.core.manifest import serialize_for_act, serialize_for_look
from holdfast.core.plan.plan import HostState, member_changes
from holdfast.core.registry import registry
from holdfast.core.service import act, look
from holdfast.host.comments import settings_digest, strip_comment_lines
from holdfast.host.ledger import read_ledger, write_ledger
from holdfast.state.rotation import Phase
from tests.support.layouts import home

LUA_HEADER = MANAGED_HEADER.replace("#", "--")
MEMBER = Member("engine", "a")


@pytest.mark.parametrize(
    "text",
    [
        MANAGED_HEADER + "a = 1\n    # WORD isn't a setting.\n",
        MANAGED_HEADER + 'Description=The host\'s "engine"\nExecStart=a \\\n  b\n# WORD\n',
        f"#!/bin/sh\n{MANAGED_HEADER}# WORD\n",
        LUA_HEADER + "-- WORD\n",
    ],
)
def test_a_comment_line_is_no_setting(text: str) -> None:
    assert settings_digest(text) == settings_digest(text.replace("WORD", "other"))


@pytest.mark.parametrize(
    "text",
    [
        "# WORD in a user's own file\n",
        f"#!/bin/WORD\n{MANAGED_HEADER}",
        MANAGED_HEADER + "#include WORD\n",
        MANAGED_HEADER + "a = b # WORD\n",
        MANAGED_HEADER + 'SECRET="first\n# WORD\nlast"\n',
        MANAGED_HEADER + 'SECRET="a \\" b\n# WORD\nlast"\n',
        MANAGED_HEADER + "SECRET='first\n# WORD\nlast'\n",
        MANAGED_HEADER + "a = b \\\n# WORD\n",
        MANAGED_HEADER + "# comment \\\nWORD\n",
        MANAGED_HEADER + "cat <<END\n# WORD\nEND\n",
        MANAGED_HEADER + "text: |-\n  # WORD\n",
        MANAGED_HEADER + "-- WORD\n",
        LUA_HEADER + "# WORD\n",
        LUA_HEADER + "text = [[\n-- WORD\n]]\n",
    ],
)
def test_whatever_might_be_a_setting_counts(text: str) -> None:
    assert settings_digest(text) != settings_digest(text.replace("WORD", "other"))


# Exim's configuration has a regular expression with a single quote, after which every line counts.
@pytest.mark.parametrize("component", [name for name in registry() if name != "exim"])
def test_no_comment_in_our_own_files_restarts_a_unit(component: str) -> None:
    for part in home(component).parts[Member(component, "a")]:
        if isinstance(part, File) and part.effect is Effect.RESTART:
            lines = strip_comment_lines(part.content).splitlines()
            assert not [line for line in lines if line.lstrip().startswith(("# ", "; "))], part.path


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> File:
    """Return a file that has been applied, and whose unit has been restarted."""
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(act, "apply_units", lambda *_: None)
    owner, group = getpass.getuser(), grp.getgrgid(os.getgid()).gr_name
    content = f"{MANAGED_HEADER}# Old.\nport = 1\n"
    part = File(str(tmp_path / "engine.conf"), content, owner, group, 0o600, "engine.service", Effect.RESTART)
    assert apply(part) == (Effect.RESTART, "restart")
    ledger = read_ledger()
    ledger["owed"].clear()
    write_ledger(ledger)
    return part


def apply(file: File) -> tuple[Effect, str]:
    """Plan and apply a file. Returns the planned effect, and the action that the server owes the unit afterwards."""
    answer = look.answer({"parts": [serialize_for_look(file, {})]})
    (change,) = member_changes(MEMBER, (file,), HostState(answer["states"], {}, answer["ledger"]), {})
    act.apply_member(read_ledger(), MEMBER.name, act.group_by_kind([serialize_for_act(file, {})]))
    assert Path(file.path).read_text() == file.content
    return change.effect, read_ledger()["owed"].get(file.unit, "none")


def with_new_comment(file: File) -> File:
    return replace(file, content=file.content.replace("Old.", "New."))


def test_a_new_comment_is_written_without_a_restart(file: File) -> None:
    assert apply(with_new_comment(file)) == (Effect.NONE, "none")


def test_a_new_comment_leaves_an_owed_restart_owed(file: File) -> None:
    changed_file = replace(file, content=file.content.replace("port = 1", "port = 2"))
    assert apply(changed_file) == (Effect.RESTART, "restart")
    assert apply(with_new_comment(changed_file)) == (Effect.NONE, "restart")


def test_a_new_mode_restarts_even_with_a_new_comment(file: File) -> None:
    assert apply(replace(with_new_comment(file), mode=0o640)) == (Effect.RESTART, "restart")


def test_an_edited_file_restarts_whatever_the_edit_was(file: File) -> None:
    Path(file.path).write_text(f"{file.content}# By hand.\n")
    assert apply(file) == (Effect.RESTART, "restart")


def test_the_comment_that_marks_a_rotation_counts_as_a_setting() -> None:
    text = f"{MANAGED_HEADER}PORT=8000\n"
    assert settings_digest(text + Phase.ACCEPT.comment) != settings_digest(text + Phase.NONE.comment)
