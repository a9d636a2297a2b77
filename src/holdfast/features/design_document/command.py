"""The ``show design`` command: write the design document of a cluster."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import typer

from holdfast.cli.options import FileOption
from holdfast.cli.terminal import say, show_plain
from holdfast.common.errors import UsageError
from holdfast.config.load import weaknesses
from holdfast.config.sources.named_paths import refuse_committed_link
from holdfast.core.opening import CLUSTER_FILE, open_design
from holdfast.features.check.steps import source_findings
from holdfast.features.design_document.output import render_description, render_description_html
from holdfast.features.design_document.subject import Subject
from holdfast.features.init.planning.prices import load_prices
from holdfast.features.init.planning.propose import assess
from holdfast.features.init.planning.reading import load_answers
from holdfast.features.show.topology.svg import topology_svg
from holdfast.host.files import write

HTML, MARKDOWN = ".html", ".md"


def show_design(
    out: Annotated[Path | None, typer.Argument(help="A .html or .md file; by default standard output.")] = None,
    answers: Annotated[
        Path | None, typer.Option("--answers", help="An answers file to use instead of the one that init saved.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Write the design document: the servers, their price, the effects of failures, and whether your needs are met.

    It is derived from the cluster file and your answers to `init`. Run this command again after each change.
    """
    if out and out.suffix not in (HTML, MARKDOWN):
        raise UsageError(f"{out}: give a name that ends in {HTML} or {MARKDOWN}")
    subject = _load_subject(file, answers)
    today = f"{datetime.now(UTC):%Y-%m-%d}"
    if not out:
        show_plain(render_description(subject, today), end="")
        return
    if out.suffix == HTML:
        write(out, render_description_html(subject, today))
    else:
        svg_file = out.with_suffix(".svg")
        refuse_committed_link(svg_file)
        write(svg_file, topology_svg(subject.design))
        write(out, render_description(subject, today, f"![Topology]({quote(svg_file.name)})"))
    say(f"written: {out}")


def _load_subject(file: Path, answers_file: Path | None) -> Subject:
    """Return the input of the document: the design, its weaknesses, and how well it meets the user's answers."""
    design, answers = open_design(file), load_answers(file, answers_file)
    proposal = assess(answers, load_prices(file), design) if answers and design.spec.of_kind("app") else None
    return Subject(design, (*weaknesses(file, design.spec), *source_findings(file, design)), proposal)
