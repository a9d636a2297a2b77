"""One name for one thing: words that were given up for the field's own stay out of the code and the pages."""

import re
from functools import cache

import pytest

from tests.support import project

# What must not be said, and what to say instead. docs/glossary.md has the few words that are ours.
RETIRED = {
    r"front.door": "edge",
    r"patience": "timeout",
    # In quotes it is the name under which earlier audits were saved.
    r'(known|security) holes?\b(?!")': "vulnerability",
    r"\banew\b": "again, or a verb with re-",
    r"trial restore": "restore test",
    r"give_back|giving\.py": "partial restore",
    r"\bforesee\(": "weaknesses",
    r"\battend(ed)?\(": "reconcile",
    r"\bclass (View|Goal|Kept|Hole)\b": "a name that says what it is",
}


def checked() -> list[str]:
    """Leave out templates and their golden files, which use the engines' own words."""
    names = (project.name(path) for path in project.committed() if path.suffix in (".py", ".md"))
    ours = (name for name in names if name.startswith(("src/", "docs/")) or name in ("README.md", "ARCHITECTURE.md"))
    return [name for name in ours if "/golden/" not in name and "/templates/" not in name]


@cache
def texts() -> dict[str, str]:
    """Return the checked files in lower case, which is much quicker to search than with re.IGNORECASE."""
    return {name: (project.ROOT / name).read_text().lower() for name in checked()}


@pytest.mark.parametrize("word", RETIRED)
def test_a_retired_word_stays_out(word: str) -> None:
    found = [name for name, text in texts().items() if re.search(word.lower(), text)]
    assert not found, f"say instead: {RETIRED[word]}"
