"""Parsers for answers that are quantities.

They take text normalized by `units.normalize_answer`, and raise FieldError.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from typing import Any

from holdfast.config.fields import FieldError, quote_input
from holdfast.features.init.planning import units
from holdfast.features.init.planning.units import (
    DAY_S,
    MONTH_S,
    NUMBER,
    YEAR_S,
    parse_duration_s,
    parse_factor,
    parse_number,
    split_period,
    unclear_error,
)


class TrafficUnit(StrEnum):
    """The unit in which traffic is counted."""

    VISITS = "visits"
    ORDERS = "orders"
    PAGES = "pages"
    REQUESTS = "requests"
    ONLINE = "users at once"


@dataclass(frozen=True, slots=True)
class Traffic:
    """A traffic rate: ``count`` units per ``period_s``.

    If the period is shorter than a day, the rate is taken to be that of the day's busiest time.
    """

    count: float
    unit: TrafficUnit
    period_s: float

    def __str__(self) -> str:
        period = units.format_rough_duration(self.period_s)
        period_names = {"1 s": "a second", "1 hour": "an hour", "7 days": "a week", "30 days": "a month"}
        period = period_names.get(period, f"a {period[2:]}" if period.startswith("1 ") else f"in {period}")
        return f"{self.count:,.15g} {self.unit}" + ("" if self.unit is TrafficUnit.ONLINE else f" {period}")


@dataclass(frozen=True, slots=True)
class Money:
    """A monthly amount. ``currency`` is an ISO code, or "" for the currency of the price table."""

    amount: float
    currency: str

    def __str__(self) -> str:
        return f"{self.amount:,.0f} {self.currency}".strip()


@dataclass(frozen=True, slots=True)
class Hardware:
    """The resources that a server has or needs."""

    processors: float
    memory_gb: float
    disk_gb: float

    def can_run(self, need: "Hardware") -> bool:
        """Return whether processors and memory meet ``need``. Disk space is ignored, since disks can be added."""
        return self.processors >= need.processors and self.memory_gb >= need.memory_gb

    def __str__(self) -> str:
        noun = "processor" if self.processors == 1 else "processors"
        return f"{self.processors:g} {noun}, {self.memory_gb:g} GB of memory and {self.disk_gb:g} GB of disk"


MAX_SERVERS = 30
# A peak without a unit is read as a multiple of the usual traffic. A number above this limit is rejected, because
# the user more likely means a count of orders.
MAX_BARE_PEAK = 50
_PERIOD = r"^(in )?an?\b|(/ ?|\ban? )(hour|day|week|month|year)|\b(per|each|every|(dai|week|month|year|annual)ly)\b"
_COMPARISON = r"\b(as|than|like|same|more|less|fewer|faster|slower|twice|half|minus|down|drop|declin|shrink)"
# Words that could change the meaning of a quantity if they appear beside it.
_QUALIFIER = rf"\b[0-9]|[%$€£]|^and a\b|{_PERIOD}|{_COMPARISON}(e?s?|p?ing)\b|{units.NEGATION}"
_PEOPLE = "(?:unique |active )?(?:visitors?|users|customers|employees|readers|people|members|staff|"
_PEOPLE += "students|pupils|players|patients)"
_TRAFFIC_UNIT_PATTERNS = {
    TrafficUnit.ONLINE: (
        f"(concurrent|simultaneous) {_PEOPLE}|({_PEOPLE} )?(online|all day|at once|at (a|the same) time)"
    ),
    TrafficUnit.VISITS: f"visits?|sessions|logins|{_PEOPLE}",
    TrafficUnit.ORDERS: "orders?|bookings?|sales|tickets|registrations|donations",
    TrafficUnit.PAGES: "pages?|(?:page ?)?views",
    TrafficUnit.REQUESTS: "(?:api )?(?:requests?|reqs?|hits|calls)",
}
_NO_TRAFFIC = "^(0|none|no (users|visitors|traffic)( yet)?)$"
_CURRENCIES = {"€": "EUR", "euro": "EUR", "euros": "EUR", "$": "USD", "dollars": "USD", "£": "GBP", "pounds": "GBP"}
_CURRENCIES |= {code.lower(): code for code in ("EUR", "USD", "GBP", "CHF")}


def parse_quantity(parse: Callable[[str], Any], text: str) -> tuple[Any, str]:
    """Parse the quantity in ``text`` with ``parse``; return its value and the surrounding text.

    For a range, such as "5 to 10 GB", the upper end is used. The surrounding text is ignored later, so it must not
    contain anything that could change the meaning: a number, a unit, a period, a comparison or a negation.
    """
    # Remove the lower end of a range.
    text = re.sub(rf"{NUMBER}(?: ?[-–] ?| to | or )(?=[0-9])", "", text, count=1)
    # Find a prefix that may be skipped: words before the number, or a count of people that precedes a rate, as in
    # "50 users, 200 orders a day". The rate is more informative than the count.
    prefix_match = re.match(rf"(?:{NUMBER} {_PEOPLE}[,;] )?([a-z ,:]+ )?(?=[$€£]?[0-9])", text)
    prefixes = [""]
    if prefix_match and not re.search(_QUALIFIER, prefix_match[1] or ""):
        prefixes.append(prefix_match[0])
    # Try the whole text first, and then leave out more and more words at its end.
    for prefix in prefixes:
        tokens = text.removeprefix(prefix).split()
        for end in range(len(tokens), 0, -1):
            head, rest = " ".join(tokens[:end]).rstrip(",;"), " ".join(tokens[end:])
            lacks_unit = re.fullmatch(f"{NUMBER}|no|(the )?same", head) and parse is not parse_server_count
            rest_may_matter = rest and (lacks_unit or re.search(_QUALIFIER, rest))
            if not rest_may_matter:
                with suppress(FieldError):
                    return parse(head), (prefix + rest).strip(" ,;:")
    return parse(text), ""


def extract_hardware(text: str) -> tuple[Hardware | None, str]:
    """Return the hardware that ``text`` describes, and the rest of the text.

    The text must give processors, memory and disk. Otherwise the hardware is None, and the whole text is returned
    with the incomplete description in brackets. Text in brackets counts as a remark, and is not parsed.
    """
    pattern = (
        r"(?i)\b(\d+(?:[.,]\d+)?) ?(?:cores?|v?cpus?|processors?|([gt]b)(?: (?:of|ram|memory|disks?|ssd|nvme))*)\b"
    )
    # Each match is a number and its unit. The unit is "GB" or "TB" for a size, and "" for a count of processors.
    quantities = re.findall(pattern, text)
    processor_counts = [parse_number(number) for number, unit in quantities if not unit]
    sizes_gb = [parse_data_gb(number + unit.lower()) for number, unit in quantities if unit]
    if len(processor_counts) == 1 and len(sizes_gb) == 2:
        hardware = Hardware(processor_counts[0], memory_gb=min(sizes_gb), disk_gb=max(sizes_gb))
        return hardware, re.sub(rf"{pattern}|\b(each|with|and)\b|[,;/]", "", text)
    if "(" in text:
        return None, text
    return None, re.sub(f"{pattern}.*", r"(\g<0>)", text)


def parse_traffic(text: str) -> Traffic:
    """Parse a rate of visits, orders, pages or requests, or a number of concurrent users."""
    # "No traffic" is planned as very little traffic.
    expanded_text = re.sub(_NO_TRAFFIC, "10 visits a day", text)
    expanded_text = re.sub(" ?rps$", " requests/s", expanded_text)
    # Move the period to the end: "300 daily users" becomes "300 users daily".
    quantity_text, period_s = split_period(re.sub(r" (daily|monthly)( .+)", r"\2 \1", expanded_text))
    for unit, pattern in _TRAFFIC_UNIT_PATTERNS.items():
        if match := re.fullmatch(f"({NUMBER}) ?(?:{pattern})", quantity_text):
            period_s = 1.0 if unit is TrafficUnit.ONLINE else period_s
            if period_s < 1:
                raise FieldError(
                    f"{quote_input(text)} needs a time period",
                    f"write {quantity_text} a day, or {quantity_text} in 10 minutes",
                )
            return Traffic(_check_range(parse_number(match[1], is_count=True), 0.1, 1e12), unit, period_s)
    raise unclear_error(text)


def parse_peak(text: str) -> float | Traffic:
    """Parse the peak load, given as a multiple of the usual traffic or as absolute traffic."""
    if re.search(rf"(?:{'|'.join(_TRAFFIC_UNIT_PATTERNS.values())}|rps)\b", text):
        return parse_traffic(text)
    if re.fullmatch(NUMBER, text) and parse_number(text, is_count=True) > MAX_BARE_PEAK:
        raise FieldError(f"{text} needs a unit", f"write {text} times, or {text} visits a day")
    return _check_range(parse_factor(text), 1, 1000, " times")


def parse_growth(text: str) -> float:
    """Parse traffic growth; return next year's traffic as a multiple of today's."""
    quantity_text, period_s = split_period(text)
    if re.fullmatch(NUMBER, quantity_text) and parse_number(quantity_text) > 1:
        raise FieldError(f"{quantity_text} needs a unit", f"write {quantity_text} times or {quantity_text} %")
    if 0 < period_s < MONTH_S:
        raise unclear_error(text)
    period_factor = _check_range(parse_factor(quantity_text) or 1, 1, 1000, " times")
    return _check_range(period_factor ** (YEAR_S / (period_s or YEAR_S)), 1, 1000, " times a year")


def parse_data_gb(text: str) -> float:
    """Parse an amount of data, or a sum of several."""
    return _check_range(sum(map(units.parse_size_gb, re.split(r" and | plus | ?\+ ?", text))), 0, 1e7, " GB")


class Multiple(float):
    """Growth that is given as a factor instead of in GB: next year's size as a multiple of today's."""


def parse_yearly_gb(text: str) -> float:
    """Parse the growth of data; return GB per year, or a `Multiple`. The default period is a year."""
    quantity_text, period_s = split_period(text)
    # "The same" is not accepted as a multiple: it may mean no growth, or the same growth as in the previous answer.
    if not re.fullmatch(f"{NUMBER}|.*same.*", quantity_text):
        with suppress(FieldError):
            return Multiple(parse_growth(text))
    return parse_data_gb(quantity_text.removesuffix(" more")) * (YEAR_S / (period_s or YEAR_S))


def parse_downtime_s(text: str) -> float:
    """Parse an availability in percent, or a downtime per period; return seconds of downtime per year."""
    if re.fullmatch("no|no goal|no limit|any", text):
        return inf
    if text == "none":
        raise FieldError("'none' can be read in two ways", "write `no goal` or `100 %`")
    # A bare number such as 99.9 is taken to be a percentage.
    percent_text = re.sub("^(99[.,0-9]*)$", r"\1%", text)
    if match := re.fullmatch("([0-9]{1,3}(?:[.,][0-9]+)?) ?(?:%|percent)", percent_text):
        availability_percent = _check_range(float(match[1].replace(",", ".")), 50, 100, " %")
        return round((1 - availability_percent / 100) * YEAR_S, 3)
    quantity_text, period_s = split_period(text)
    return parse_duration_s(quantity_text) * (YEAR_S / (period_s or YEAR_S))


def parse_budget(text: str) -> Money | None:
    """Parse an amount of money per period, by default a month; return None for no limit."""
    if re.fullmatch("no limit|any|unlimited", text):
        return None
    # A one-time budget is spread over five years, the lifetime of a server.
    quantity_text, period_s = split_period(re.sub("(once|one-off|one-time)$", "in 5 years", text))
    currency_pattern = "|".join(map(re.escape, _CURRENCIES))
    # The currency may come before the number (group 1) or after it (group 3), but not in both places.
    match = re.fullmatch(f"({currency_pattern})? ?({NUMBER}) ?(?(1)|({currency_pattern})?)", quantity_text)
    if not match:
        raise unclear_error(text)
    monthly = parse_number(match[2], is_count=True) * (MONTH_S / (period_s or MONTH_S))
    return Money(monthly, _CURRENCIES.get(match[1] or match[3], ""))


def parse_server_count(text: str) -> int:
    """Parse a number of servers; "any" and "none" give 0."""
    count = 0.0 if re.fullmatch("any|none|no", text) else parse_number(re.sub(" servers?$", "", text), is_count=True)
    if not count.is_integer():
        raise unclear_error(text)
    return int(_check_range(count, 0, MAX_SERVERS))


def parse_log_retention_s(text: str) -> float:
    """Parse the retention period of logs."""
    return _check_range(parse_duration_s(text) / DAY_S, 1, 9999, " days") * DAY_S


def parse_horizon_s(text: str) -> float:
    """Parse the planning horizon, rounded to whole months."""
    return _check_range(round(parse_duration_s(text) / MONTH_S), 1, 60, " months") * MONTH_S


def parse_page_ms(text: str) -> float:
    """Parse the processor time per page; a bare number is in ms."""
    page_ms = parse_number(text) if text[-1:].isdigit() else parse_duration_s(text) * 1000
    return _check_range(page_ms, 0.1, 60_000, " ms")


def _check_range(value: float, minimum: float, maximum: float, unit: str = "") -> float:
    if not minimum <= value <= maximum:
        raise FieldError(f"must be between {minimum:g} and {maximum:,.0f}{unit}")
    return value
