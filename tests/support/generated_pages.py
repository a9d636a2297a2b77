"""Comparing a generated page with its file, or rewriting the file for `make docs`."""

import os
from pathlib import Path

from tests.support import project

UPDATE = os.environ.get("UPDATE_DOCS") == "1"


def must_be_fresh(path: Path, wanted: str) -> None:
    if UPDATE:
        path.write_text(wanted)
    present = path.read_text() if path.exists() else ""
    assert present == wanted, f"{project.name(path)} is stale: `make docs` writes it anew"
