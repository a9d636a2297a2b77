"""Render the design document as a printable, self-contained HTML page."""

import re
from collections.abc import Iterable

from holdfast.drills.record import Verdict
from holdfast.views.description.evidence import RESULTS
from holdfast.views.description.markdown import anchor
from holdfast.views.description.pictures import Picture
from holdfast.views.description.summary import MISSED
from holdfast.views.report.document import html_document, markdown_to_html

# Missed goals and failed tests are bold with a thick border, so that they stand out in black and white too.
_STYLE = """
main{max-width:860px}
.figure svg{display:block;margin:12px auto;max-width:100%;height:auto}
.figure .overview{min-width:680px}
h2{margin-top:34px}
hr{margin:48px 0 16px;border:0;border-top:1px solid var(--edge)}
blockquote{margin:12px 0;padding:6px 16px;border:2px solid var(--ink);border-left-width:8px;background:var(--tint)}
blockquote strong{color:var(--ink)}
blockquote ul{margin:6px 0;padding-left:20px}
tr.broken{font-weight:700;color:var(--ink);background:var(--tint);border-left:8px solid}
#goals+.wide td:last-child{white-space:nowrap}
#contents+p+ol{columns:18em;column-gap:40px}
#contents+p+ol li{margin:0 0 4px}
@media print{
body{background:none;font-size:10pt}main{padding:0}h1{font-size:20pt}h2{margin-top:18px}
table{font-size:9pt;break-inside:avoid}hr~.wide table{break-inside:auto}
th,td{padding:5px 8px}hr{break-after:page;margin:0;border:0}
.broken{--ink:#000}.figure .overview{min-width:0}li{break-inside:avoid}
.figure svg{max-height:240mm;break-inside:avoid}
}
"""


def render_description_html(title: str, markdown: str, pictures: Iterable[Picture] = ()) -> str:
    """Convert the document from Markdown to HTML, and embed its pictures."""
    body = markdown_to_html([markdown]).replace("<blockquote>", '<blockquote class="broken">')
    body = re.sub("<h2>(.*)</h2>", lambda match: f'<h2 id="{anchor(match[1])}">{match[1]}</h2>', body)
    body = re.sub(f"<tr>(?=(\n<td>.*)*\n<td>({MISSED}|{RESULTS[Verdict.BROKEN]})</td>)", '<tr class="broken">', body)
    for picture in pictures:
        body = body.replace(markdown_to_html([picture.markdown]), f'<div class="figure">{picture.svg}</div>')
    return html_document(title, body, _STYLE)
