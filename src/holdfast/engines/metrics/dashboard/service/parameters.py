"""The parameters that charts and searches share: the period, and the application."""

import time
from collections.abc import Container, Mapping
from contextlib import suppress

# The query parameters of a request: "last", "words", …
QueryParameters = Mapping[str, str]
HOUR_S, DAY_S = 3600.0, 86400.0
LONGEST_PERIOD_S = 400 * DAY_S


def read_period(parameters: QueryParameters) -> tuple[float, float]:
    """Return the Unix times ``from`` and ``to``, or else the ``last`` seconds, by default an hour.

    Raises ValueError if they are no period.
    """
    with suppress(ValueError):
        end_s = float(parameters.get("to", time.time()))
        begin_s = float(parameters.get("from", end_s - float(parameters.get("last", HOUR_S))))
        if 0 < begin_s < end_s <= min(begin_s, time.time()) + LONGEST_PERIOD_S:
            return begin_s, end_s
    raise ValueError("choose a period that ends after it begins, and lasts a year at most")


def read_application(parameters: QueryParameters, known_names: Container[str]) -> str:
    """Return the parameter ``application``, or "". Raises ValueError if it is unknown, so it is safe in a query."""
    name = parameters.get("application", "")
    if name and name not in known_names:
        raise ValueError(f"there is no application {name}")
    return name
