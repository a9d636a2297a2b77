"""A description as one page that prints well and fetches nothing."""

from holdfast.views.report.document import document, rendered

_PRINT = """
main{max-width:860px}
main svg{width:100%;height:auto}
h2{margin-top:34px}
hr{margin:48px 0 16px;border:0;border-top:1px solid var(--edge)}
@media print{
body{background:none;font-size:10pt}main{padding:0}h1{font-size:20pt}h2{margin-top:18px}
table{font-size:9pt;break-inside:avoid}hr~.wide table{break-inside:auto}
th,td{padding:5px 8px}hr{break-after:page;margin:0;border:0}
}
"""


def page(title: str, markdown: str, picture: str) -> str:
    """Return a description in Markdown as HTML; ``picture``: SVG that stands where the text has its image."""
    body = rendered([markdown])
    before, _, after = body.partition("<img ")
    whole = before + picture + after.partition(">")[2] if after else body
    return document(title, whole, _PRINT)
