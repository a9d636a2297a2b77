"""Render the design document as Markdown, and as a printable, self-contained HTML page."""

from collections.abc import Iterator

from holdfast import __version__
from holdfast.cli.documents.html import html_document, markdown_to_html
from holdfast.cli.documents.markdown import bullets, escape_markdown, escape_prose, table, wrap_blocks
from holdfast.common.text import capitalize_first, unique
from holdfast.features.design_document.situations import describe_server_failure, list_situations
from holdfast.features.design_document.subject import Subject
from holdfast.features.init.output import describe_answers, describe_plan, describe_recommendation, list_alternatives
from holdfast.features.init.planning.proposal import Proposal
from holdfast.features.show.topology.svg import topology_svg
from holdfast.features.sites.findings import site_weaknesses

ALTERNATIVE_COLUMNS = (
    "alternative",
    "monthly price",
    "including wages",
    "outage if a server dies",
    "yearly downtime",
    "missed goals",
)
NEXT_STEPS = (
    "`holdfast check` names a remedy for each weakness.",
    "`holdfast drill prove` measures the failure times in a lab.",
    "`holdfast app import --plan` lists the steps of importing a database dump, and estimates the time.",
    "`holdfast check go-live` says what is still missing, and which tests have passed.",
)
_STYLE = ".figure svg{max-width:100%;height:auto}"
# Stands in for the picture while the Markdown is converted, because the converter escapes raw HTML.
_PLACEHOLDER = "![topology](topology.svg)"


def render_description(subject: Subject, day: str, picture: str = "") -> str:
    """Return the design document of the cluster ``subject``, dated ``day``.

    ``picture`` is the Markdown block that shows the topology, if any.
    """
    findings = (*subject.findings, *site_weaknesses(subject.design.spec))
    weaknesses = unique(f"{capitalize_first(finding.message.rstrip('.'))}." for finding in findings)
    blocks = (
        f"# Design document: {escape_markdown(subject.spec.name)}",
        f"{day} · design {subject.design.name} · written by Holdfast {__version__}",
        *(_proposal_blocks(subject.proposal) if subject.proposal else ()),
        "## Servers",
        picture,
        table(("Server", "Address", "Site", "Layers"), _server_rows(subject)),
        "## Failures",
        escape_markdown(describe_server_failure(subject)),
        table(("Event", "What visitors notice", "Saved data lost", "Recovery"), list_situations(subject)),
        "These times are calculated from the programs' timeouts. `holdfast check --failures` lists every failure.",
        "## Weaknesses" if weaknesses else "",
        bullets(map(escape_prose, weaknesses)),
        "## Next steps",
        bullets(NEXT_STEPS),
    )
    return wrap_blocks(blocks)


def _proposal_blocks(proposal: Proposal) -> Iterator[str]:
    yield "## Recommendation"
    yield escape_prose(" ".join(describe_recommendation(proposal)))
    yield bullets(map(escape_prose, describe_plan(proposal)))
    yield table(ALTERNATIVE_COLUMNS, list_alternatives(proposal))
    yield bullets(map(escape_prose, describe_answers(proposal)))


def _server_rows(subject: Subject) -> Iterator[tuple[str, ...]]:
    spec = subject.design.spec
    for host in spec.hosts:
        layers = unique(layer.name_in_file for layer in spec.layers.values() if host.name in layer.hosts)
        yield host.name, host.address, host.site, ", ".join(layers)


def render_description_html(subject: Subject, day: str) -> str:
    """Return the document as HTML, with the picture of the topology embedded."""
    body = markdown_to_html([render_description(subject, day, _PLACEHOLDER)])
    figure = f'<div class="figure">{topology_svg(subject.design)}</div>'
    return html_document(subject.spec.name, body.replace(markdown_to_html([_PLACEHOLDER]), figure), _STYLE)
