"""Alternative spellings of commands: those of version 1.0, and names that users of other tools try first.

The command line accepts them without listing them. Commands that are stored in locks, tasks and the history keep the
spelling of 1.0, so that all versions can compare them. `respell_command` translates a stored command for display.
"""

from collections.abc import Sequence

# The current spelling for each alias. Two kinds of alias are expanded by `cli/dispatch.py` instead of `expand_alias`:
# - An alias that ends in NAME takes NAME as a positional argument; the current command takes it as an option.
# - An alias that ends in -f uses that flag for something other than its usual meaning, --file.
ALIASES = {
    "audit": "check security",
    "console": "show console",
    "demo": "lab demo",
    "deploy": "release",
    "describe": "show design",
    "diff": "check drift",
    "exec": "host exec",
    "export": "app export",
    "go-live": "check go-live",
    "history": "show history",
    "import": "app import",
    "load": "drill load",
    "move": "app move",
    "patch": "host patch",
    "preflight": "check servers",
    "prove": "drill prove",
    "render": "show config",
    "replace": "host replace",
    "restart": "app restart",
    "rollback": "release rollback",
    "rotate": "secret rotate",
    "run": "app run",
    "schema": "show schema",
    "soak": "lab soak",
    "ssh": "host exec",
    "state key": "secret recovery-key",
    "topology": "show topology",
    "tunnel": "app tunnel",
    "version": "show version",
    "app restart NAME": "app restart --layer NAME",
    "release NAME": "release --app NAME",
    "release rollback NAME": "release rollback --app NAME",
    "logs -f": "logs --follow",
}


def expand_alias(args: Sequence[str]) -> list[str]:
    """Replace an alias at the start of ``args`` with the current name. Options and arguments are left unchanged."""
    for word_count in (1, 2):
        alias = " ".join(args[:word_count])
        if alias in ALIASES and not alias.endswith((" NAME", " -f")):
            return [*ALIASES[alias].split(), *args[word_count:]]
    return list(args)


def respell_command(stored_command: str) -> str:
    """Return a stored command, such as ``replace b``, in the current spelling: ``host replace b``."""
    args = expand_alias(stored_command.split(" "))
    if args[:2] == ["app", "restart"] and args[2:]:
        args.insert(2, "--layer")
    return " ".join(args)
