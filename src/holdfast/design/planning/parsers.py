"""Answers that are quantities. A reader takes a text as `units.plain` leaves it, and raises WordError."""

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from typing import Any

from holdfast.design.planning import units
from holdfast.design.planning.units import DAY_S, MONTH_S, NUMBER, YEAR_S, factor, number, per, time_s, unclear
from holdfast.model.fields import WordError, shown


class Counted(StrEnum):
    """What people count to say how busy they are."""

    VISITS = "visits"
    ORDERS = "orders"
    PAGES = "pages"
    REQUESTS = "requests"
    ONLINE = "users at once"


@dataclass(frozen=True, slots=True)
class Traffic:
    """The load on a usual day. A rate per hour, minute or second is that of the day's busy time."""

    count: float
    counted: Counted
    period_s: float

    def __str__(self) -> str:
        period = units.amount(self.period_s)
        named = {"1 s": "a second", "1 hour": "an hour", "7 days": "a week", "30 days": "a month"}
        period = named.get(period, f"a {period[2:]}" if period.startswith("1 ") else f"in {period}")
        return f"{self.count:,.15g} {self.counted}" + ("" if self.counted is Counted.ONLINE else f" {period}")


@dataclass(frozen=True, slots=True)
class Money:
    """An amount a month. ``currency``: its ISO code, "" for that of the price table."""

    amount: float
    currency: str

    def __str__(self) -> str:
        return f"{self.amount:,.0f} {self.currency}".strip()


@dataclass(frozen=True, slots=True)
class Hardware:
    """What a server has, or needs."""

    processors: float
    memory_gb: float
    disk_gb: float

    def runs(self, need: "Hardware") -> bool:
        """Tell whether processors and memory are enough. Disks can be added."""
        return self.processors >= need.processors and self.memory_gb >= need.memory_gb

    def __str__(self) -> str:
        processors = f"{self.processors:g} processor{'s' * (self.processors != 1)}"
        return f"{processors}, {self.memory_gb:g} GB of memory and {self.disk_gb:g} GB of disk"


MOST_SERVERS = 30
# A larger bare number is more likely a count of orders than a multiple.
LIKELY_PEAK = 50
_PERIOD = r"^(in )?an?\b|(/ ?|\ban? )(hour|day|week|month|year)|\b(per|each|every|(dai|week|month|year|annual)ly)\b"
_COMPARISON = r"\b(as|than|like|same|more|less|fewer|faster|slower|twice|half|minus|down|drop|declin|shrink)"
_MEANINGFUL = rf"\b[0-9]|[%$€£]|^and a\b|{_PERIOD}|{_COMPARISON}(e?s?|p?ing)\b|{units.NEGATION}"
_PEOPLE = "(?:unique |active )?(?:visitors?|users|customers|employees|readers|people|members|staff|"
_PEOPLE += "students|pupils|players|patients)"
_COUNTED = {
    Counted.ONLINE: f"(concurrent|simultaneous) {_PEOPLE}|({_PEOPLE} )?(online|all day|at once|at (a|the same) time)",
    Counted.VISITS: f"visits?|sessions|logins|{_PEOPLE}",
    Counted.ORDERS: "orders?|bookings?|sales|tickets|registrations|donations",
    Counted.PAGES: "pages?|(?:page ?)?views",
    Counted.REQUESTS: "(?:api )?(?:requests?|reqs?|hits|calls)",
}
_CURRENCIES = {"€": "EUR", "euro": "EUR", "euros": "EUR", "$": "USD", "dollars": "USD", "£": "GBP", "pounds": "GBP"}
_CURRENCIES |= {code.lower(): code for code in ("EUR", "USD", "GBP", "CHF")}


def quantity(read: Callable[[str], Any], text: str) -> tuple[Any, str]:
    """Return the quantity in a text, and the words around it. Of a range, the upper end counts.

    Words that could change its meaning are never left over: a number, a unit, a period, a comparison, a negation.
    """
    text = re.sub(rf"{NUMBER}(?: ?[-–] ?| to | or )(?=[0-9])", "", text, count=1)
    # A head count says less than the rate that follows it.
    lead = re.match(rf"(?:{NUMBER} {_PEOPLE}[,;] )?([a-z ,:]+ )?(?=[$€£]?[0-9])", text)
    for before in ("", lead[0]) if lead and not re.search(_MEANINGFUL, lead[1] or "") else ("",):
        words = text.removeprefix(before).split()
        for end in range(len(words), 0, -1):
            head, rest = " ".join(words[:end]).rstrip(",;"), " ".join(words[end:])
            bare = re.fullmatch(f"{NUMBER}|no|(the )?same", head) and read is not servers
            if not (rest and (bare or re.search(_MEANINGFUL, rest))):
                with suppress(WordError):
                    return read(head), (before + rest).strip(" ,;:")
    return read(text), ""


def hardware(text: str) -> tuple[Hardware | None, str]:
    """Find a server's processors, memory and disk in a text. Return them and the rest; a part of them is a remark."""
    part = r"(?i)\b(\d+(?:[.,]\d+)?) ?(?:cores?|v?cpus?|processors?|([gt]b)(?: (?:of|ram|memory|disks?|ssd|nvme))*)\b"
    cores = [number(count) for count, unit in re.findall(part, text) if not unit]
    sizes = sorted(data_gb(count + unit.lower()) for count, unit in re.findall(part, text) if unit)
    if len(cores) == 1 and len(sizes) == 2:
        return Hardware(cores[0], *sizes), re.sub(rf"{part}|\b(each|with|and)\b|[,;/]", "", text)
    return None, text if "(" in text else re.sub(f"{part}.*", r"(\g<0>)", text)


def traffic(text: str) -> Traffic:
    """Read a rate of visits, orders, pages or requests, or users at once."""
    what, period_s = per(re.sub(r" (daily|monthly)( .+)", r"\2 \1", re.sub(" ?rps$", " requests/s", text)))
    for counted, words in _COUNTED.items():
        if found := re.fullmatch(f"({NUMBER}) ?(?:{words})", what):
            period_s = 1.0 if counted is Counted.ONLINE else period_s
            if period_s < 1:
                raise WordError(f"{shown(text)} needs a period", f"write {what} a day, or {what} in 10 minutes")
            return Traffic(_within(number(found[1], whole=True), 0.1, 1e12), counted, period_s)
    raise unclear(text)


def peak(text: str) -> float | Traffic:
    """Read the busiest time: as a multiple of the usual traffic, or its own traffic."""
    if re.search(rf"(?:{'|'.join(_COUNTED.values())}|rps)\b", text):
        return traffic(text)
    if re.fullmatch(NUMBER, text) and number(text, whole=True) > LIKELY_PEAK:
        raise WordError(f"{text} needs a unit", f"write {text} times, or {text} visits a day")
    return _within(factor(text), 1, 1000, " times")


def growth(text: str) -> float:
    """Read next year's traffic as a multiple of today's."""
    what, period_s = per(text)
    if re.fullmatch(NUMBER, what) and number(what) > 1:
        raise WordError(f"{what} needs a unit", f"write {what} times or {what} %")
    if 0 < period_s < MONTH_S:
        raise unclear(text)
    each = _within(factor(what) or 1, 1, 1000, " times")
    return _within(each ** (YEAR_S / (period_s or YEAR_S)), 1, 1000, " times a year")


def data_gb(text: str) -> float:
    """Read an amount of data, or a sum of several."""
    return _within(sum(map(units.size_gb, re.split(r" and | plus | ?\+ ?", text))), 0, 1e7, " GB")


class Multiple(float):
    """Growth as a multiple of today's size."""


def yearly_gb(text: str) -> float:
    """Read an amount of data in a period, by default a year; return that of a year, or a `Multiple`."""
    what, period_s = per(text)
    # "The same" may mean no growth, or that of the previous answer.
    if not re.fullmatch(f"{NUMBER}|.*same.*", what):
        with suppress(WordError):
            return Multiple(growth(text))
    return data_gb(what.removesuffix(" more")) * (YEAR_S / (period_s or YEAR_S))


def downtime_s(text: str) -> float:
    """Read an availability in percent, or a time in a period; return the seconds a year."""
    if re.fullmatch("no|no goal|no limit|any", text):
        return inf
    if text == "none":
        raise WordError("'none' can be read in two ways", "write no goal or 100 %")
    if found := re.fullmatch("([0-9]{1,3}(?:[.,][0-9]+)?) ?(?:%|percent)", re.sub("^(99[.,0-9]*)$", r"\1%", text)):
        return round((1 - _within(float(found[1].replace(",", ".")), 50, 100, " %") / 100) * YEAR_S, 3)
    what, period_s = per(text)
    return time_s(what) * (YEAR_S / (period_s or YEAR_S))


def budget(text: str) -> Money | None:
    """Read an amount of money in a period, by default a month; None for no limit."""
    if re.fullmatch("no limit|any|unlimited", text):
        return None
    what, period_s = per(re.sub("(once|one-off|one-time)$", "in 5 years", text))
    signs = "|".join(map(re.escape, _CURRENCIES))
    found = re.fullmatch(f"({signs})? ?({NUMBER}) ?(?(1)|({signs})?)", what)
    if not found:
        raise unclear(text)
    monthly = number(found[2], whole=True) * (MONTH_S / (period_s or MONTH_S))
    return Money(monthly, _CURRENCIES.get(found[1] or found[3], ""))


def servers(text: str) -> int:
    """Read a number of servers."""
    count = 0.0 if re.fullmatch("any|none|no", text) else number(re.sub(" servers?$", "", text), whole=True)
    if not count.is_integer():
        raise unclear(text)
    return int(_within(count, 0, MOST_SERVERS))


def logs_s(text: str) -> float:
    """Read how long logs are kept."""
    return _within(time_s(text) / DAY_S, 1, 9999, " days") * DAY_S


def horizon_s(text: str) -> float:
    """Read how far ahead to plan."""
    return _within(round(time_s(text) / MONTH_S), 1, 60, " months") * MONTH_S


def page_ms(text: str) -> float:
    """Read the processor time of a page; a bare number is in ms."""
    return _within(number(text) if text[-1:].isdigit() else time_s(text) * 1000, 0.1, 60_000, " ms")


def _within(value: float, least: float, most: float, unit: str = "") -> float:
    if not least <= value <= most:
        raise WordError(f"must be between {least:g} and {most:,.0f}{unit}")
    return value
