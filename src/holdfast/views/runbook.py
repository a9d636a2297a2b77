"""The runbook: the pages that are needed in an outage, for the terminal and as one web page.

They ship with Holdfast, so they fit its version and need no internet.
"""

import re
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

from holdfast.views.report.document import document, rendered

DOCS = Path(__file__).parents[1] / "docs"
PAGES = ("troubleshooting.md", "reference/alerts.md", "reference/warnings.md")
_LINK = re.compile(r"\[(?P<words>[^\]]+)\]\((?:\.\./)*(?P<page>[^)#]*)#?(?P<anchor>[^)]*)\)")
_TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)


def anchor(heading: str) -> str:
    """Return the name by which links lead to a heading."""
    return "-".join(re.findall(r"\w+", heading.lower()))


@cache
def sections() -> dict[str, str]:
    """Return the Markdown of every section, by its anchor."""
    text = "\n".join((DOCS / page).read_text(encoding="utf-8") for page in PAGES)
    found = re.split(r"\n(?=##? )", re.sub(r"<!--.*-->\n\n", "", text))
    return {anchor(each.partition("\n")[0]): each for each in found}


def runbook_page() -> str:
    """Return the whole runbook as HTML that fetches nothing."""
    body = (
        f'<section id="{name}">\n{rendered([_relinked(text, "[{}](#{})".format)])}</section>\n'
        for name, text in sections().items()
    )
    return document("Holdfast runbook", "".join(body), "section+section h1{margin-top:64px}")


def section_text(name: str) -> str:
    """Return a section for the terminal, where a link is the command that prints its target."""
    text = _relinked(sections()[name], "{} [holdfast runbook {}]".format)
    return _TABLE.sub(lambda table: "".join(_rows(table[0])), text).replace("**", "").lstrip("# ")


def _rows(table: str) -> Iterator[str]:
    """Yield the rows of a table as a list: in columns, commands would be broken across lines."""
    for row in table.splitlines()[2:]:
        *first, last = row.strip("| ").split(" | ")
        yield f"- {': '.join(first)}\n  → {last}\n"


def _relinked(text: str, link: Callable[[str, str], str]) -> str:
    """Rewrite links within the runbook with ``link(words, anchor)``. Other pages are only named."""

    def one(found: re.Match[str]) -> str:
        words, page = found["words"], found["page"]
        if any(each.endswith(page) for each in PAGES):
            return link(words, found["anchor"] or Path(page).stem)
        return f"{words} (docs/{page})"

    return _LINK.sub(one, text)
