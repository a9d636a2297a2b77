"""A description as one page that prints well and fetches nothing."""

from markdown_it import MarkdownIt

from holdfast.views.report.elements import document

_PRINT = """
main{max-width:860px;padding-top:32px;padding-bottom:60px}
main svg{width:100%;height:auto}
table{background:var(--card);border:1px solid var(--edge);border-radius:12px;margin:10px 0}
h2{margin-top:34px}
p{max-width:none}
li{margin:4px 0}
hr{margin:48px 0 16px;border:0;border-top:1px solid var(--edge)}
@media print{
body{background:none;font-size:10pt}main{padding:0}h1{font-size:20pt}h2{margin-top:18px}
table{font-size:9pt;break-inside:avoid}hr~table{break-inside:auto}
th,td{padding:5px 8px}hr{break-after:page;margin:0;border:0}
}
"""


def page(title: str, markdown: str, picture: str) -> str:
    """Return a description in Markdown as HTML; ``picture``: SVG that stands where the text has its image."""
    # What the text says is escaped: names and findings of the cluster file are in it.
    body = MarkdownIt("commonmark", {"html": False}).enable("table").render(markdown)
    before, _, after = body.partition("<img ")
    whole = before + picture + after.partition(">")[2] if after else body
    return document(title, f"<main>\n{whole}</main>", _PRINT)
