"""The spellings of version 1.0 lead to the same functions as the current ones."""

from typing import Any

import pytest
from typer.core import TyperArgument

from holdfast.cli.dispatch import VerbGroup, load_command
from holdfast.cli.verbs import VERBS
from holdfast.model.aliases import ALIASES, expand_alias, respell_command
from tests.support.project import ROOT

LINES = (ROOT / "tests/data/commands-1.0.txt").read_text().splitlines()[1:]
COMMANDS_1_0 = {command: parameters.split() for command, _, parameters in (line.partition(":") for line in LINES)}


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
    assert not ALIASES.keys() & VERBS.keys()


@pytest.mark.parametrize("old_command", COMMANDS_1_0)
def test_a_command_of_1_0_keeps_its_arguments_and_options(old_command: str) -> None:
    verb = " ".join(expand_alias(old_command.split()))
    params = load_command(verb).params
    options = {name for param in params for name in (*param.opts, *param.secondary_opts)}
    old_options = {name for name in COMMANDS_1_0[old_command] if name.startswith("-")}
    assert old_options <= options
    argument_count = sum(isinstance(param, TyperArgument) for param in params) + (f"{verb} NAME" in ALIASES)
    assert argument_count == len(COMMANDS_1_0[old_command]) - len(old_options)


def test_short_options_have_one_meaning() -> None:
    params = (param for verb in VERBS for param in load_command(verb).params)
    meanings = {(name, param.opts[0]) for param in params for name in param.opts if len(name) == 2 and name[0] == "-"}
    assert len(meanings) == len(dict(meanings))


@pytest.mark.parametrize(
    ("alias", "current"),
    [
        ("state key -f x.yaml", "secret recovery-key -f x.yaml"),
        ("exec all -- df -f", "host exec all -- df -f"),
        ("run -- restart", "app run -- restart"),
        ("deploy news", "release --app news"),
        ("rollback", "release rollback"),
        ("ssh a -- uptime", "host exec a -- uptime"),
        ("release news -y", "release --app news -y"),
        ("release -yf x.yaml news", "release --app news -y --file x.yaml"),
        ("release --timeout 5 rollback news", "release rollback --app news --timeout 5"),
        ("restart --without b cache", "app restart --layer cache --without b"),
        ("restart", "app restart --app app"),
        ("logs -f", "logs --follow"),
        ("logs -f timeout --host a", "logs timeout --follow --host a"),
        ("logs -fn 5", "logs --follow --lines 5"),
        ("logs -f x.yaml", "logs --file x.yaml"),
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
        ("backup run", "backup run"),
        ("", ""),
    ],
)
def test_a_stored_command_is_shown_in_the_current_spelling(stored: str, shown: str) -> None:
    assert respell_command(stored) == shown
