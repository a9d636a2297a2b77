"""How a verb of the command line is found and run.

`holdfast backup run` is the function `backup_run` in `backup.py`, and so on for every verb. Its module is loaded when
it is called, so that nobody waits for the imports of all the others. `tests/test_command_line.py` loads every one.
"""

import signal
from collections.abc import Iterator
from importlib import import_module
from keyword import iskeyword
from typing import Any

import typer
from typer.core import TyperArgument, TyperCommand, TyperGroup

from holdfast.cli.terminal import end
from holdfast.cli.verbs import AFTER_CTRL_C, LOOK, VERBS
from holdfast.model.errors import KnownError, StoppedError

PACKAGE = "holdfast.cli"


def _with_bare_flags(params: list[Any]) -> list[Any]:
    """Keep Typer from printing `--yes <bool>`, as if a flag took a value."""
    for each in params:
        if getattr(each, "is_flag", False):
            each.metavar = ""
    return params


class _Verb(TyperCommand):
    def get_params(self, ctx: Any) -> list[Any]:
        return _with_bare_flags(super().get_params(ctx))


class VerbGroup(TyperGroup):
    """The verbs that begin with some words: listed from `VERBS`, loaded when one is called."""

    def __init__(self, words: str = "", takes_words: bool = False, **settings: Any) -> None:
        super().__init__(**settings)
        self.words, self.takes_words = words, takes_words
        self.commands = {each.name: each for each in _listed(words) if each.name}

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Load the verb that is called; what the list holds knows its name only."""
        if args[0] not in self.commands and self.takes_words:
            # `release news`: no verb below this one, but the argument of this one itself.
            ctx.default_map = {self.name: _given(ctx)}
            return self.name, _function_command(self.words), args
        name, found, rest = super().resolve_command(ctx, args)
        return name, found and command(f"{self.words} {name}".strip()), rest

    def invoke(self, ctx: Any) -> Any:
        """Run a verb; what goes wrong in ways we know ends in words and with an exit code, never as a traceback."""
        try:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
            return super().invoke(ctx)
        except KeyboardInterrupt:
            # No verb is invoked while its module is still being loaded.
            verb = VERBS.get(f"{self.words} {ctx.invoked_subcommand}".strip())
            section = verb.section if verb else LOOK
            raise end(StoppedError(f"interrupted; {AFTER_CTRL_C[section]}"), ctx) from None
        except BrokenPipeError:
            raise
        except (KnownError, OSError) as error:
            raise end(error, ctx) from None

    def get_params(self, ctx: Any) -> list[Any]:
        """Return the options as the help shows them."""
        return _with_bare_flags(super().get_params(ctx))

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names in the order of `VERBS`."""
        return list(self.commands)


def _given(ctx: Any) -> dict[str, Any]:
    """Return the options that were written before a verb's own argument."""
    return {key: each for key, each in ctx.params.items() if ctx.get_parameter_source(key).name == "COMMANDLINE"}


def _listed(words: str) -> Iterator[TyperCommand]:
    """Yield what the list of verbs needs of each that follows ``words`` directly."""
    for name, verb in VERBS.items():
        before, _, last = name.rpartition(" ")
        if before == words:
            yield TyperCommand(last, help=verb.summary, rich_help_panel=None if words else verb.section)


def command(words: str) -> Any:
    """Load a verb: its options from the signature of its function, its help from the function's docstring."""
    verb, name = VERBS[words], words.rpartition(" ")[2]
    own = _function_command(words) if verb.examples else None
    if not any(each.startswith(f"{words} ") for each in VERBS):
        return own
    # Whether what follows is an argument or a verb below this one is known when it is read.
    options = [each for each in own.params if not isinstance(each, TyperArgument)] if own else []
    return VerbGroup(
        words,
        takes_words=own is not None and len(options) < len(own.params),
        name=name,
        help=own.help if own else verb.summary,
        epilog=own.epilog if own else None,
        params=options,
        callback=own.callback if own else None,
        invoke_without_command=own is not None,
        no_args_is_help=own is None,
    )


def _python_name(name: str) -> str:
    """Return how a verb is called in Python, which has some words for itself."""
    return f"{name}_" if iskeyword(name) else name.replace("-", "_")


def _function_command(words: str) -> Any:
    module = import_module(f"{PACKAGE}.{_python_name(words.partition(' ')[0])}")
    alone = typer.Typer(add_completion=False)
    epilog = "\n".join(["Examples:", *(f"  {each}" for each in VERBS[words].examples)])
    function = getattr(module, _python_name(words.replace(" ", "_")))
    alone.command(words.rpartition(" ")[2], cls=_Verb, epilog=epilog)(function)
    return typer.main.get_command(alone)
