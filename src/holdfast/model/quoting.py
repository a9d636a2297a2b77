"""How a text arrives unchanged, as one word: one function for each language that components write.

JSON has `json.dumps`. What a text must be at all is said in `model/fields.py`.
"""

import shlex

# Before a command of a unit that runs as root, outside the sandbox. With a bare "+" it would keep the service's HOME
# and PATH, and so run what the service has put there.
AS_ROOT = "+/usr/bin/env -i PATH=/usr/sbin:/usr/bin"


def sh(text: str) -> str:
    """Return a text as one word of a shell script."""
    return shlex.quote(text)


def systemd_value(text: str) -> str:
    """Return a text as systemd reads it behind ``NAME=`` in an ``EnvironmentFile``."""
    # Inside double quotes a backslash is one unless it stands before one of these.
    return '"' + "".join(f"\\{sign}" if sign in '\\"$`' else sign for sign in text) + '"'


def systemd_word(text: str) -> str:
    """Return a text as one word of ``ExecStart=``: no specifier, no variable, no separator of commands."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return '"' + escaped.replace("%", "%%").replace("$", "$$") + '"'


def shell(script: str, *words: str) -> tuple[str, ...]:
    """Return a command that runs a constant script with words as ``$1`` …; no word becomes part of the script."""
    return ("sh", "-c", script, "drill", *words)


def python(script: str, *words: str) -> tuple[str, ...]:
    """Return a command that runs a constant program with words as ``sys.argv[1:]``."""
    return ("python3", "-I", "-c", script, *words)
