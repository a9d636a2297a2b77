"""Shortcuts run their commands, the names of version 1.0 get a hint, and stored commands are still understood."""

from typing import Any

import pytest

from holdfast.cli.aliases import FORMER_COMMANDS, SHORTCUTS, respell_command
from holdfast.cli.dispatch import VerbGroup, load_command
from holdfast.cli.verbs import all_verbs
from holdfast.common.errors import Exit


def parse(line: str) -> tuple[str | None, dict[str, Any]]:
    """Return the verb that a command line calls, and the values of its parameters."""
    root = VerbGroup(name="holdfast")
    verb, command, args = root.resolve_command(root.make_context("holdfast", ["-"]), line.split())
    context = command.make_context(verb, args)
    assert not context.args
    return verb, context.params


def test_there_are_at_most_24_top_level_commands() -> None:
    assert len(VerbGroup().commands) <= 24


def test_no_alias_hides_a_command() -> None:
    assert not (SHORTCUTS | FORMER_COMMANDS).keys() & all_verbs().keys()
    assert set((SHORTCUTS | FORMER_COMMANDS).values()) <= all_verbs().keys()


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("rotate -y", "use holdfast secret rotate"),
        ("state key", "use holdfast secret recovery-key"),
        ("release news -y", "No such command 'news'"),
        ("release rollback news -y", "--app selects an application"),
        ("app restart cache -y", "unexpected extra argument"),
        ("lab soak", "No such command 'soak'"),
    ],
)
def test_a_spelling_of_1_0_is_refused_and_changes_nothing(desk, line, message):
    before = desk.files()
    code, _, said = desk.holdfast(*line.split())
    assert (code, desk.files()) == (Exit.USAGE, before)
    assert message in said


def test_short_options_have_one_meaning() -> None:
    params = (param for verb in all_verbs() for param in load_command(verb).params)
    meanings = {(name, param.opts[0]) for param in params for name in param.opts if len(name) == 2 and name[0] == "-"}
    assert len(meanings) == len(dict(meanings))


@pytest.mark.parametrize(
    ("alias", "current"),
    [
        ("deploy --app news", "release --app news"),
        ("rollback", "release rollback"),
        ("ssh a -- uptime", "host exec a -- uptime"),
        ("release --timeout 5 rollback --app news", "release rollback --app news --timeout 5"),
        ("check -f x.yaml servers", "check servers --file x.yaml"),
    ],
)
def test_an_alias_means_the_same_as_the_current_spelling(alias: str, current: str) -> None:
    assert parse(alias) == parse(current)


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        ("replace b --layer database", "host replace b --layer database"),
        ("restart cache", "app restart --layer cache"),
        ("rollback", "release rollback"),
        ("backup run", "backup run"),
        ("", ""),
    ],
)
def test_a_stored_command_is_shown_in_the_current_spelling(stored: str, shown: str) -> None:
    assert respell_command(stored) == shown
