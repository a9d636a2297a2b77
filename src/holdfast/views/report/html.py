"""The report of drills as one page: its Markdown, with the pictures that Markdown cannot hold."""

from base64 import b64encode
from collections.abc import Iterable, Iterator

from holdfast.drills.record import DrillRecord, Proof, Verdict, worst
from holdfast.views.report import latency, timeline
from holdfast.views.report.document import banner, document, rendered, sign
from holdfast.views.report.markdown import closing, drill_details, drill_summary, events, overview, table, title
from holdfast.views.report.outcomes import at, duration, headline, number
from holdfast.views.svg_elements import xml

# What all plots of a page may draw together: a page of a megabyte still opens on a phone.
_POINTS_OF_PAGE = 40_000
# With more drills than this, those that kept their promises are folded.
_FEW = 3
_VERDICTS = {each.value: each for each in Verdict}
_SWATCHES = {"band": "fault active", "served": "answering", "hole": "gap"}
# A printed page shows all drills. All else works without a script.
_SCRIPT = """
const drills=[...document.querySelectorAll('details')];
addEventListener('beforeprint',()=>drills.forEach(d=>{d.dataset.was=d.open;d.open=true}));
addEventListener('afterprint',()=>drills.forEach(d=>{d.open=d.dataset.was==='true'}));
"""


def html(proof: Proof) -> str:
    """Return the page of a proof."""
    most_points = min(latency.MOST_POINTS, _POINTS_OF_PAGE // max(len(proof.drills), 1))
    body = (
        banner(worst(each.verdict for each in proof.drills), title(proof)),
        rendered(overview(proof), _VERDICTS),
        _topology(proof),
        *(_drill(index, each, len(proof.drills), most_points) for index, each in enumerate(proof.drills, 1)),
        rendered(closing(proof)),
    )
    return document(f"{proof.cluster}: {headline(proof)}", "".join(body), script=_SCRIPT)


def _topology(proof: Proof) -> str:
    if not proof.topology_svg:
        return ""
    # As an image no script of it runs and nothing of it is fetched, whoever made it.
    data = b64encode(proof.topology_svg.encode(errors="replace")).decode()
    picture = f'<img class="topology" alt="Topology of {xml(proof.cluster)}" src="data:image/svg+xml;base64,{data}">'
    return f'<h2>Topology</h2><div class="figure" tabindex="0">{picture}</div>\n'


def _drill(index: int, drill: DrillRecord, drills: int, most_points: int) -> str:
    name = f"drill-{index}"
    opened = drill.verdict is not Verdict.KEPT or drills <= _FEW or index == 1
    heading, *summary = drill_summary(index, drill)
    return (
        f'<details class="drill {drill.verdict.value}" id="{name}"{" open" if opened else ""}>\n'
        f"<summary>{sign(drill.verdict)}{rendered([heading])}</summary>\n{rendered(summary)}"
        f"{''.join(_figures(drill, name, most_points))}{rendered(drill_details(drill), _VERDICTS)}</details>\n"
    )


def _figures(drill: DrillRecord, name: str, most_points: int) -> Iterator[str]:
    shown = {each.kind for each in drill.moments}
    keys = [(f'<span class="swatch {kind}"></span>', words) for kind, words in _SWATCHES.items()]
    keys += [(mark, words) for kind, mark, words in timeline.legend() if kind in shown]
    yield _figure("Timeline", timeline.timeline(drill, name), keys, events(drill))
    if plot := latency.latency_plot(drill, name, most_points):
        yield _figure("Latency of every operation", plot, latency.legend(), _latencies(drill))


def _figure(heading: str, svg: str, keys: Iterable[tuple[str, str]], twin: str) -> str:
    """Return a picture with its legend. ``twin``: a table in Markdown that says the same, for screen readers."""
    legend = "".join(f"<li>{mark}{words}</li>" for mark, words in keys)
    more = f'<details class="twin"><summary>The same as a table</summary>{rendered([twin])}</details>' if twin else ""
    return f'<h3>{heading}</h3><div class="figure" tabindex="0">{svg}</div><ul class="keys">{legend}</ul>{more}\n'


def _latencies(drill: DrillRecord) -> str:
    rows = (
        (f"{at(each.from_s)} to {at(each.to_s)}", *map(number, each.counts.values()), duration(each.slowest_s))
        for each in latency.slices(drill)
    )
    return table(("when", *latency.OUTCOMES.values(), "slowest"), rows, 1)
