"""The ``runbook`` command: print what to do about a symptom, an alert or a warning."""

from difflib import get_close_matches
from typing import Annotated

import typer

from holdfast.cli.terminal import show_plain
from holdfast.common.errors import UsageError
from holdfast.features.runbook.output import heading_anchor, read_sections, runbook_page, section_text

DEFAULT_SECTIONS = ("first-steps", "what-not-to-do")


def runbook(
    topic: Annotated[
        list[str] | None, typer.Argument(help="An alert, the code of a warning, or words from a heading.")
    ] = None,
    html: Annotated[bool, typer.Option("--html", help="Print the whole runbook as one web page.")] = False,
) -> None:
    """Print what to do about a symptom, an alert or a warning. Without a topic, it prints the first steps.

    The text comes from the documentation's troubleshooting pages. The command needs no cluster file and no network.
    """
    if html and topic:
        raise UsageError("--html prints the whole runbook: leave out the topic")
    names = _find_sections(" ".join(topic)) if topic else DEFAULT_SECTIONS
    show_plain(runbook_page() if html else "\n".join(map(section_text, names)), end="")


def _find_sections(topic: str) -> tuple[str, ...]:
    """Return the names of the runbook's sections that match ``topic``. Raises UsageError if there are none.

    A section named exactly ``topic`` is returned alone. Otherwise, a section matches if its heading contains every
    word of ``topic``.
    """
    slug = heading_anchor(topic)
    if slug in read_sections():
        return (slug,)
    if matches := tuple(name for name in read_sections() if all(word in name for word in slug.split("-"))):
        return matches
    similar_names = get_close_matches(slug, read_sections(), n=1, cutoff=0.8)
    suggestion = f"did you mean {similar_names[0]}? " if similar_names else ""
    raise UsageError(f"the runbook has no section on {topic!r}: {suggestion}holdfast runbook lists the symptoms")
