"""The runbook: the documents that are needed in an outage, for the terminal and as one web page.

The documents ship with Holdfast, so they match its version and need no internet access.
"""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from holdfast.cli.documents.html import html_document, markdown_to_html

DOCS = Path(__file__).parents[2] / "docs"
DOCUMENTS = ("troubleshooting.md", "reference/alerts.md", "reference/warnings.md")
_LINK = re.compile(r"\[(?P<label>[^\]]+)\]\((?:\.\./)*(?P<document>[^)#]*)#?(?P<anchor>[^)]*)\)")
_TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)


def heading_anchor(heading: str) -> str:
    """Return the link anchor of a heading."""
    return "-".join(re.findall(r"\w+", heading.lower()))


@cache
def read_sections() -> dict[str, str]:
    """Return the Markdown of every section, by its anchor."""
    text = "\n".join((DOCS / document).read_text(encoding="utf-8") for document in DOCUMENTS)
    text_without_comments = re.sub(r"<!--.*-->\n\n", "", text)
    # A section begins at each heading of level 1 or 2.
    sections = re.split(r"\n(?=##? )", text_without_comments)
    return {heading_anchor(section.partition("\n")[0]): section for section in sections}


def runbook_page() -> str:
    """Return the whole runbook as self-contained HTML."""
    sections = []
    for anchor, text in read_sections().items():
        markdown = _rewrite_links(text, "[{label}](#{anchor})")
        sections.append(f'<section id="{anchor}">\n{markdown_to_html([markdown])}</section>\n')
    return html_document("Holdfast runbook", "".join(sections), style="section+section h1{margin-top:64px}")


def section_text(anchor: str) -> str:
    """Format a section for the terminal. Each link becomes the command that prints its target."""
    text = _rewrite_links(read_sections()[anchor], "{label} [holdfast runbook {anchor}]")
    return _TABLE.sub(lambda table: "".join(_table_as_list(table[0])), text).replace("**", "").lstrip("# ")


def _table_as_list(table: str) -> Iterator[str]:
    """Yield the rows of a table as list items, because narrow columns would break commands across lines."""
    # Skip the heading row and the divider.
    for row in table.splitlines()[2:]:
        *leading_cells, last_cell = row.strip("| ").split(" | ")
        yield f"- {': '.join(leading_cells)}\n  → {last_cell}\n"


def _rewrite_links(text: str, link_template: str) -> str:
    """Replace each link to a section of the runbook with ``link_template``. Other links become plain text."""

    def rewrite(match: re.Match[str]) -> str:
        label, document = match["label"], match["document"]
        if any(runbook_path.endswith(document) for runbook_path in DOCUMENTS):
            return link_template.format(label=label, anchor=match["anchor"] or Path(document).stem)
        return f"{label} (docs/{document})"

    return _LINK.sub(rewrite, text)
