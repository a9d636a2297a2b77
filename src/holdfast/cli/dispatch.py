"""Find and run the verbs of the command line.

`holdfast backup run` is the function `backup_run` in `backup.py`, and so on for every verb. A verb's module is
imported on demand, which keeps startup fast. `tests/cli/test_command_line.py` loads them all.
"""

import signal
from collections.abc import Iterator
from importlib import import_module
from keyword import iskeyword
from typing import Any

import typer
from typer.core import TyperArgument, TyperCommand, TyperGroup

from holdfast.cli.terminal import report_error
from holdfast.cli.verbs import AFTER_CTRL_C, LOOK, VERBS
from holdfast.model.errors import KnownError, StoppedError

PACKAGE = "holdfast.cli"


def _with_bare_flags(params: list[Any]) -> list[Any]:
    """Keep Typer from printing `--yes <bool>`, as if a flag took a value."""
    for param in params:
        if getattr(param, "is_flag", False):
            param.metavar = ""
    return params


class _Verb(TyperCommand):
    def get_params(self, ctx: Any) -> list[Any]:
        return _with_bare_flags(super().get_params(ctx))


class VerbGroup(TyperGroup):
    """The verbs with the prefix ``words``, listed from `VERBS` and loaded on demand.

    ``takes_words`` means that the group is itself a verb with positional arguments.
    """

    def __init__(self, words: str = "", takes_words: bool = False, **settings: Any) -> None:
        super().__init__(**settings)
        self.words, self.takes_words = words, takes_words
        self.commands = {stub.name: stub for stub in _stub_commands(words) if stub.name}

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Load the called verb; ``commands`` holds only stubs for the help listing."""
        if args[0] not in self.commands and self.takes_words:
            # As in `release news`: the word is an argument of this verb, not a subcommand.
            ctx.default_map = {self.name: _explicit_options(ctx)}
            return self.name, _function_command(self.words), args
        name, stub, rest = super().resolve_command(ctx, args)
        return name, stub and load_command(f"{self.words} {name}".strip()), rest

    def invoke(self, ctx: Any) -> Any:
        """Run a verb. Expected errors end with a message and an exit code instead of a traceback."""
        try:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
            return super().invoke(ctx)
        except KeyboardInterrupt:
            # No verb is invoked while its module is still being loaded.
            verb = VERBS.get(f"{self.words} {ctx.invoked_subcommand}".strip())
            section = verb.section if verb else LOOK
            raise report_error(StoppedError(f"interrupted; {AFTER_CTRL_C[section]}"), ctx) from None
        except BrokenPipeError:
            raise
        except (KnownError, OSError) as error:
            raise report_error(error, ctx) from None

    def get_params(self, ctx: Any) -> list[Any]:
        """Return the options as the help shows them."""
        return _with_bare_flags(super().get_params(ctx))

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names in the order of `VERBS`."""
        return list(self.commands)


def _explicit_options(ctx: Any) -> dict[str, Any]:
    """Return the options that were written before a verb's own argument."""
    return {key: value for key, value in ctx.params.items() if ctx.get_parameter_source(key).name == "COMMANDLINE"}


def _stub_commands(verb_path: str) -> Iterator[TyperCommand]:
    """Yield a stub with name and summary for each verb directly below ``verb_path``."""
    for name, verb in VERBS.items():
        parent, _, last = name.rpartition(" ")
        if parent == verb_path:
            yield TyperCommand(last, help=verb.summary, rich_help_panel=None if verb_path else verb.section)


def load_command(verb_path: str) -> Any:
    """Load a verb: its options from the signature of its function, its help from the function's docstring."""
    verb, name = VERBS[verb_path], verb_path.rpartition(" ")[2]
    own_command = _function_command(verb_path) if verb.examples else None
    if not any(other_verb.startswith(f"{verb_path} ") for other_verb in VERBS):
        return own_command
    # Arguments are left out: `resolve_command` decides whether the next word is an argument or a subcommand.
    options = [param for param in own_command.params if not isinstance(param, TyperArgument)] if own_command else []
    return VerbGroup(
        verb_path,
        takes_words=own_command is not None and len(options) < len(own_command.params),
        name=name,
        help=own_command.help if own_command else verb.summary,
        epilog=own_command.epilog if own_command else None,
        params=options,
        callback=own_command.callback if own_command else None,
        invoke_without_command=own_command is not None,
        no_args_is_help=own_command is None,
    )


def _python_name(name: str) -> str:
    """Return the Python identifier for a verb; keywords get a trailing underscore."""
    return f"{name}_" if iskeyword(name) else name.replace("-", "_")


def _function_command(verb_path: str) -> Any:
    module = import_module(f"{PACKAGE}.{_python_name(verb_path.partition(' ')[0])}")
    single_app = typer.Typer(add_completion=False)
    epilog = "\n".join(["Examples:", *(f"  {example}" for example in VERBS[verb_path].examples)])
    function = getattr(module, _python_name(verb_path.replace(" ", "_")))
    single_app.command(verb_path.rpartition(" ")[2], cls=_Verb, epilog=epilog)(function)
    return typer.main.get_command(single_app)
