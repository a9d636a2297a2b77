"""Convert Markdown to a self-contained HTML page, for drill and audit reports and the design document."""

from collections.abc import Iterable, Mapping
from itertools import pairwise

from markdown_it import MarkdownIt
from markdown_it.token import Token

from holdfast.cli.documents.palette import SYMBOL_PATHS
from holdfast.cli.documents.style import STATE_BY_VERDICT, css
from holdfast.cli.documents.svg_elements import tag, xml
from holdfast.common.verdict import Verdict

# Raw HTML is escaped, because the Markdown contains text from servers and users.
_PARSER = MarkdownIt("commonmark", {"html": False}).enable("table")


def html_document(title: str, body: str, style: str = "", script: str = "") -> str:
    """Return an HTML page without external resources. ``body`` is HTML; ``style`` extends the common CSS."""
    script_element = f"<script>{script}</script>" if script else ""
    return (
        '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        '<meta name="viewport" content="width=device-width,initial-scale=1">\n'
        f'<title>{xml(title)}</title>\n<link rel="icon" href="data:,">\n<style>{css()}{style}</style>\n</head>\n'
        f"<body>\n<main>\n{body}</main>\n{script_element}</body>\n</html>\n"
    )


def markdown_to_html(blocks: Iterable[str], verdicts: Mapping[str, Verdict] | None = None) -> str:
    """Convert Markdown blocks to HTML.

    If the text of a table cell is a key of ``verdicts``, the cell gets the icon and the colour of that verdict.
    """
    tokens = _PARSER.parse("\n\n".join(blocks))
    for cell, content in pairwise(tokens):
        if cell.type == "td_open" and verdicts and (verdict := verdicts.get(content.content)):
            cell.attrSet("class", f"verdict {verdict.value}")
            icon = Token("html_inline", tag="", nesting=0, content=verdict_icon(verdict))
            content.children = [icon, *(content.children or ())]
    text: str = _PARSER.renderer.render(tokens, _PARSER.options, {})
    # On a phone, scroll a wide table instead of the whole page.
    return text.replace("<table>", '<div class="wide"><table>').replace("</table>", "</table></div>")


def banner(verdict: Verdict, blocks: Iterable[str]) -> str:
    """Return a report's header, in the colour of its verdict."""
    return (
        f'<header class="glance {verdict.value}">{verdict_icon(verdict)}'
        f"<div>{markdown_to_html(blocks)}</div></header>\n"
    )


def verdict_icon(verdict: Verdict) -> str:
    """Return the SVG icon of a verdict, which is recognizable by its shape alone."""
    shape = tag("path", d=SYMBOL_PATHS[STATE_BY_VERDICT[verdict]], fill_rule="evenodd")
    return tag("svg", shape, viewBox="-6 -6 12 12", aria_hidden="true", class_="sign")
