"""Read the files with an application's environment variables."""

import re
from pathlib import Path


def read_variables(path: str) -> dict[str, str]:
    """Return the variables of a file that Holdfast has written for systemd's ``EnvironmentFile``. Raises OSError."""
    entries = re.findall(r'(?ms)^(\w+)="((?:[^"\\]|\\.)*)"', Path(path).read_text())
    return {name: re.sub(r"\\(.)", r"\1", quoted) for name, quoted in entries}
