"""Other names of commands: shortcuts that users of other tools try first, and the names of version 1.0.

Locks, tasks and the history store commands under their names of 1.0, so that all versions can compare them.
"""

# The command line accepts these without listing them.
SHORTCUTS = {"deploy": "release", "rollback": "release rollback", "ssh": "host exec"}
# The command line refuses these, and names the present command.
FORMER_COMMANDS = {
    "audit": "check security",
    "console": "show console",
    "demo": "lab demo",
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
    "rotate": "secret rotate",
    "run": "app run",
    "schema": "show schema",
    "state": "secret recovery-key",
    "topology": "show topology",
    "tunnel": "app tunnel",
    "version": "show version",
}


def respell_command(stored_command: str) -> str:
    """Return a stored command, such as ``replace b``, in the current spelling: ``host replace b``."""
    verb, *args = stored_command.split(" ")
    if verb == "restart" and args:
        args.insert(0, "--layer")
    return " ".join(((SHORTCUTS | FORMER_COMMANDS).get(verb, verb), *args))
