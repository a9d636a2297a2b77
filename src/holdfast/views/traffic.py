"""Format each application's current traffic: its request rate, response time and troubles.

A trouble is a bad outcome of requests, such as a server error, that is unusually frequent now.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from rich.text import Text

from holdfast.model.probes import State
from holdfast.model.traffic import Traffic, Trouble
from holdfast.views.page import Line, columns
from holdfast.views.symbols import STATE_SYMBOLS
from holdfast.views.text import clean

_MAX_DETAILED_TROUBLES = 2


def traffic_lines(traffic: Iterable[Traffic], with_details: bool = False) -> tuple[Line, ...]:
    """Return a line for each application. ``with_details`` adds one for each trouble, with its paths and hosts."""
    return columns((row for application in traffic for row in _rows(application, with_details)), indent=2)


def format_past_time(now_s: float, age_s: float) -> str:
    """Format the moment ``age_s`` before the Unix time ``now_s`` in local time, with its date unless it is today."""
    now, moment = (datetime.fromtimestamp(time_s).astimezone() for time_s in (now_s, now_s - age_s))
    return f"{moment:%H:%M:%S}" if moment.date() == now.date() else f"{moment:%Y-%m-%d %H:%M}"


def _rows(application: Traffic, with_details: bool) -> Iterator[tuple[Text, Text]]:
    troubles = application.troubles
    if application.shared_troubles:
        state = State.DEGRADED
    elif application.has_dropped:
        # Far fewer requests arrive than usual, which may or may not be a fault.
        state = State.UNKNOWN
    else:
        state = State.OK
    name = Text.assemble(STATE_SYMBOLS[state], " ", (application.application, "bold"))
    summary = application.describe_load()
    if application.is_unreachable:
        summary += "; this computer cannot connect to the site either"
    if not troubles:
        yield name, Text(summary)
    elif with_details:
        yield name, Text(summary)
        for trouble in troubles[:_MAX_DETAILED_TROUBLES]:
            yield Text(), Text(clean(f"{_describe(trouble, application.at_s)}: {_format_location(trouble)}"))
    else:
        yield name, Text(clean(f"{summary}; {_describe(troubles[0], application.at_s)}"))


def _describe(trouble: Trouble, now_s: float) -> str:
    # If ``usual_share`` is None, no earlier requests are known, so the trouble may be older than the records show.
    precision = "at least" if trouble.usual_share is None else "about"
    return f"{trouble.describe()} since {precision} {format_past_time(now_s, trouble.onset_age_s)}"


def _format_location(trouble: Trouble) -> str:
    return ", ".join(trouble.paths) + (f" on {', '.join(sorted(trouble.servers))}" if trouble.servers else "")
