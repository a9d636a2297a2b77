"""Render the drill report as one HTML page: the Markdown report plus its pictures."""

from base64 import b64encode
from collections.abc import Iterable, Iterator

from holdfast.cli.documents.html import banner, html_document, markdown_to_html, verdict_icon
from holdfast.cli.documents.svg_elements import xml
from holdfast.common.verdict import Verdict
from holdfast.testing.drills.record import DrillRecord, Proof, worst
from holdfast.testing.drills.report import latency, markdown, timeline
from holdfast.testing.drills.report.outcomes import headline

# The maximum number of points in all plots of a page together. That many points take about a megabyte, and a phone
# can still open a page of that size.
_MAX_PAGE_POINTS = 40_000
# If a report has more drills than this, the successful ones are collapsed. The first drill is always expanded.
_MAX_EXPANDED_DRILLS = 3
_VERDICT_BY_TEXT = {verdict.value: verdict for verdict in Verdict}
# The colour samples in the timeline's legend: the CSS class and the label of each.
_SWATCHES = {"band": "fault active", "served": "answering", "hole": "gap"}
# Expands all drills for printing. Everything else works without JavaScript.
_SCRIPT = """
const drills=[...document.querySelectorAll('details')];
addEventListener('beforeprint',()=>drills.forEach(d=>{d.dataset.was=d.open;d.open=true}));
addEventListener('afterprint',()=>drills.forEach(d=>{d.open=d.dataset.was==='true'}));
"""


def render_html(proof: Proof) -> str:
    """Return the HTML report of a proof, which is the result of a suite of drills."""
    max_points = min(latency.MAX_POINTS, _MAX_PAGE_POINTS // max(len(proof.drills), 1))
    body = (
        banner(worst(drill.verdict for drill in proof.drills), markdown.title_blocks(proof)),
        markdown_to_html(markdown.overview_blocks(proof), _VERDICT_BY_TEXT),
        _topology_section(proof),
        *(_drill_section(index, drill, len(proof.drills), max_points) for index, drill in enumerate(proof.drills, 1)),
        markdown_to_html(markdown.closing_blocks(proof)),
    )
    return html_document(f"{proof.cluster}: {headline(proof)}", "".join(body), script=_SCRIPT)


def _topology_section(proof: Proof) -> str:
    if not proof.topology_svg:
        return ""
    # The SVG is untrusted, so embed it as an image: an image cannot run scripts or fetch anything.
    data = b64encode(proof.topology_svg.encode(errors="replace")).decode()
    picture = f'<img class="topology" alt="Topology of {xml(proof.cluster)}" src="data:image/svg+xml;base64,{data}">'
    return f'<h2>Topology</h2><div class="figure" tabindex="0">{picture}</div>\n'


def _drill_section(index: int, drill: DrillRecord, drill_count: int, max_points: int) -> str:
    section_id = f"drill-{index}"
    is_open = drill.verdict is not Verdict.KEPT or drill_count <= _MAX_EXPANDED_DRILLS or index == 1
    heading, *summary = markdown.drill_summary(index, drill)
    return (
        f'<details class="drill {drill.verdict.value}" id="{section_id}"{" open" if is_open else ""}>\n'
        f"<summary>{verdict_icon(drill.verdict)}{markdown_to_html([heading])}</summary>\n{markdown_to_html(summary)}"
        f"{''.join(_figures(drill, section_id, max_points))}"
        f"{markdown_to_html(markdown.drill_details(drill), _VERDICT_BY_TEXT)}</details>\n"
    )


def _figures(drill: DrillRecord, section_id: str, max_points: int) -> Iterator[str]:
    swatches = [(f'<span class="swatch {kind}"></span>', label) for kind, label in _SWATCHES.items()]
    yield _figure(
        "Timeline",
        timeline.draw_timeline(drill, section_id),
        swatches + timeline.legend(drill),
        markdown.events_table(drill),
    )
    if drill.points:
        plot = latency.latency_plot(drill, section_id, max_points)
        yield _figure("Latency of every operation", plot, latency.legend(), latency.latency_table(drill))


def _figure(heading: str, svg: str, legend_entries: Iterable[tuple[str, str]], data_table: str) -> str:
    """Return a picture with its legend. ``data_table`` has the same data in Markdown, for screen readers."""
    legend = "".join(f"<li>{mark}{label}</li>" for mark, label in legend_entries)
    figure = f'<h3>{heading}</h3><div class="figure" tabindex="0">{svg}</div><ul class="keys">{legend}</ul>'
    details = (
        f'<details class="twin"><summary>The same as a table</summary>{markdown_to_html([data_table])}</details>'
    )
    return f"{figure}{details if data_table else ''}\n"
