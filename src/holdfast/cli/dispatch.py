"""Find and run the commands of the command line, which the code calls *verbs*.

`holdfast lab up` is the function `lab_up`. It is in the ``command.py`` beside the ``help.py`` that lists it.
That module is imported on demand, which keeps startup fast.
"""

import os
import signal
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module
from pathlib import Path
from typing import Any, cast

import typer
from typer.core import TyperCommand, TyperGroup

from holdfast.cli.aliases import FORMER_COMMANDS, SHORTCUTS
from holdfast.cli.options import report_error
from holdfast.cli.ownership import STATE_FOLDER
from holdfast.cli.terminal import strip_control_chars
from holdfast.cli.verbs import AFTER_CTRL_C, LOOK, all_verbs
from holdfast.common.errors import KnownError, StoppedError, UsageError

# Imported on demand too, because the help does not need them.
FOLDER_MODULE = "holdfast.state.folder"
PATHS_MODULE = "holdfast.config.sources.named_paths"


def _hide_flag_metavars(params: list[Any]) -> list[Any]:
    """Keep Typer from printing `--yes <bool>`, as if a flag took a value."""
    for param in params:
        if getattr(param, "is_flag", False):
            param.metavar = ""
    return params


def _list_path_arguments(ctx: Any) -> Iterator[Path]:
    for value in ctx.params.values():
        values = value if isinstance(value, list | tuple) else (value,)
        yield from (item for item in values if isinstance(item, Path))


def _in_state_folder(ctx: Any) -> AbstractContextManager[None]:
    """Return the context in which a verb that takes a cluster file runs; see `state/folder.py`."""
    if file := ctx.params.get("file"):
        for path in _list_path_arguments(ctx):
            import_module(PATHS_MODULE).refuse_committed_link(path)
        folder = Path(os.path.realpath(file)).parent / STATE_FOLDER
        return cast("AbstractContextManager[None]", import_module(FOLDER_MODULE).command_in(folder, ctx.info_name))
    return nullcontext()


class _Verb(TyperCommand):
    def invoke(self, ctx: Any) -> Any:
        with _in_state_folder(ctx):
            return super().invoke(ctx)

    def get_params(self, ctx: Any) -> list[Any]:
        return _hide_flag_metavars(super().get_params(ctx))


class VerbGroup(TyperGroup):
    """The verbs that begin with ``prefix``, such as ``app``. They are loaded on demand."""

    def __init__(self, prefix: str = "", **settings: Any) -> None:
        super().__init__(**settings)
        self.prefix = prefix
        self.commands = {stub.name: stub for stub in _stub_commands(prefix) if stub.name}

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Load the verb named in ``args``. It may be nested several levels deep, like `lab power off`.

        The entries of ``commands`` cannot be run. They are stubs with only a name and a summary, for the help.
        """
        if not self.prefix:
            if command := FORMER_COMMANDS.get(args[0]):
                raise UsageError(f"there is no command {args[0]}: use holdfast {command}")
            args = [*SHORTCUTS[args[0]].split(), *args[1:]] if args[0] in SHORTCUTS else args
        name, stub, rest = super().resolve_command(ctx, args)
        return _find_verb(f"{self.prefix} {name}".strip(), rest) if stub else (name, stub, rest)

    def invoke(self, ctx: Any) -> Any:
        """Run a verb. Expected errors end with a message and an exit code instead of a traceback."""
        try:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
            with _in_state_folder(ctx):
                return super().invoke(ctx)
        except KeyboardInterrupt:
            # `invoked_subcommand` is still None if Ctrl-C arrives while the verb's module is being imported. Nothing
            # has been changed by then, so the message for read-only commands (the section `LOOK`) applies.
            verb = all_verbs().get(ctx.invoked_subcommand)
            section = verb.section if verb else LOOK
            raise report_error(StoppedError(f"interrupted; {AFTER_CTRL_C[section]}"), ctx) from None
        except typer.TyperException as error:
            # Typer prints this itself. It may quote an argument, such as a file's name that the shell has expanded.
            error.message = strip_control_chars(error.message)
            raise
        except BrokenPipeError:
            raise
        except UnicodeError as error:
            # The error's own text is left out, because it may quote a secret.
            message = f"an argument, a file or the input is not valid UTF-8 ({getattr(error, 'reason', 'unknown')})"
            raise report_error(KnownError(f"{message}: convert it, for example with iconv"), ctx) from None
        except (KnownError, OSError) as error:
            raise report_error(error, ctx) from None

    def get_params(self, ctx: Any) -> list[Any]:
        """Return the options as the help shows them."""
        return _hide_flag_metavars(super().get_params(ctx))

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names in the order of `all_verbs`."""
        return list(self.commands)


def _find_verb(verb_path: str, args: list[str]) -> tuple[str, Any, list[str]]:
    """Descend from a verb to the subcommand named in ``args``. Return its path, its command and its arguments.

    The path of a verb is its full name, such as "app run".
    """
    command = load_command(verb_path)
    argument, other_args = _split_first_argument(command, args)
    if f"{verb_path} {argument}" in all_verbs():
        return _find_verb(f"{verb_path} {argument}", other_args)
    return verb_path, command, args


def _split_first_argument(command: Any, args: list[str]) -> tuple[str | None, list[str]]:
    """Return the first positional argument (None if there is none), and all the other arguments."""
    options_with_value = {
        name for param in command.params if not getattr(param, "is_flag", True) for name in param.opts
    }
    is_option_value = False
    for index, arg in enumerate(args):
        if is_option_value:
            is_option_value = False
        elif not arg.startswith("-"):
            return arg, [*args[:index], *args[index + 1 :]]
        else:
            # Of combined short options, as in `-yf FILE`, only the last can take a value.
            last_option = f"-{arg[-1]}" if arg[1:].isalpha() else arg
            is_option_value = last_option in options_with_value
    return None, args


def _stub_commands(verb_path: str) -> Iterator[TyperCommand]:
    """Yield a stub with name and summary for each verb directly below ``verb_path``."""
    for name, verb in all_verbs().items():
        parent, _, last_word = name.rpartition(" ")
        if parent == verb_path:
            yield TyperCommand(last_word, help=verb.summary, rich_help_panel=None if verb_path else verb.section)


def load_command(verb_path: str) -> Any:
    """Load a verb: its options from the signature of its function, its help from the function's docstring."""
    verb, name = all_verbs()[verb_path], verb_path.rpartition(" ")[2]
    # A verb without examples has no function of its own. It only groups other verbs.
    command = _load_function_as_command(verb_path) if verb.examples else None
    if not any(other_verb.startswith(f"{verb_path} ") for other_verb in all_verbs()):
        return command
    return VerbGroup(
        verb_path,
        name=name,
        help=command.help if command else verb.summary,
        epilog=command.epilog if command else None,
        params=command.params if command else [],
        callback=command.callback if command else None,
        invoke_without_command=command is not None,
        no_args_is_help=command is None,
    )


def _load_function_as_command(verb_path: str) -> Any:
    function_name = verb_path.replace(" ", "_").replace("-", "_")
    function = getattr(import_module(f"{all_verbs()[verb_path].package}.command"), function_name)
    one_command_app = typer.Typer(add_completion=False)
    epilog = "\n".join(["Examples:", *(f"  {example}" for example in all_verbs()[verb_path].examples)])
    one_command_app.command(verb_path.rpartition(" ")[2], cls=_Verb, epilog=epilog)(function)
    return typer.main.get_command(one_command_app)
