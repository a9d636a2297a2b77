"""Quote a text so that a program receives it unchanged, as a single word.

For JSON use `json.dumps`, and for a shell `shlex.quote`. Validation of the texts is in `config/fields.py`.
"""

# Prefix for a unit's command that runs as root, outside the sandbox. With a bare "+" the command would keep the
# service's HOME and PATH, and so run whatever the service has put there.
AS_ROOT = "+/usr/bin/env -i PATH=/usr/sbin:/usr/bin"


def systemd_value(text: str) -> str:
    """Quote a text as the value after ``NAME=`` in a systemd ``EnvironmentFile``."""
    return f'"{systemd_escape(text)}"'


def systemd_escape(text: str) -> str:
    """Escape a text for use between the quotes of a `systemd_value`."""
    # Inside double quotes, a backslash is literal unless it precedes one of these characters.
    return "".join(f"\\{char}" if char in '\\"$`' else char for char in text)


def systemd_word(text: str) -> str:
    """Quote a text as one word of ``ExecStart=``, disabling specifiers, variables and command separators."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return '"' + escaped.replace("%", "%%").replace("$", "$$") + '"'


def shell_argv(script: str, *arguments: str) -> tuple[str, ...]:
    """Return the argv of a constant shell script. The ``arguments`` are passed separately, as ``$1``, ``$2``, …"""
    # The word after the script becomes $0, the name in the shell's error messages.
    return ("sh", "-c", script, "drill", *arguments)


def python_argv(script: str, *arguments: str) -> tuple[str, ...]:
    """Return the argv of a constant Python script, with ``arguments`` as ``sys.argv[1:]``."""
    return ("python3", "-Xutf8", "-I", "-c", script, *arguments)
