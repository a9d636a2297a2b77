"""Render the design document as a printable, self-contained HTML page."""

from holdfast.views.description.markdown import render_description
from holdfast.views.description.subject import Subject
from holdfast.views.report.document import html_document, markdown_to_html
from holdfast.views.svg import topology_svg

_STYLE = ".figure svg{max-width:100%;height:auto}"
# Stands in for the picture while the Markdown is converted, because the converter escapes raw HTML.
_PLACEHOLDER = "![topology](topology.svg)"


def render_description_html(subject: Subject, day: str) -> str:
    """Return the document as HTML, with the picture of the topology embedded."""
    body = markdown_to_html([render_description(subject, day, _PLACEHOLDER)])
    figure = f'<div class="figure">{topology_svg(subject.design)}</div>'
    return html_document(subject.spec.name, body.replace(markdown_to_html([_PLACEHOLDER]), figure), _STYLE)
