"""The meaning of each kind of answer. A reader takes a text as `units.plain` leaves it, and raises WordError."""

import re
from math import inf

from holdfast.design.planning import software as known
from holdfast.design.planning.answers import Business, Counted, Hosting, Loss, Money, SecondPlace, Staff, Traffic
from holdfast.design.planning.units import (
    DAY_S,
    MONTH_S,
    NUMBER,
    YEAR_S,
    choice,
    factor,
    number,
    per,
    size_gb,
    time_s,
    unclear,
)
from holdfast.model.fields import WordError, shown

MOST_SERVERS = 30
# A larger bare number is more likely a count of orders than a multiple.
LIKELY_PEAK = 50
_COUNTED = {
    Counted.VISITS: "visits?|(?:unique |active )?(?:visitors?|users)|customers|employees|sessions|people|logins",
    Counted.ORDERS: "orders?|bookings?|sales",
    Counted.PAGES: "pages?|(?:page ?)?views",
    Counted.REQUESTS: "requests?|reqs?|hits|(?:api )?calls",
}
_CURRENCIES = {"€": "EUR", "euro": "EUR", "euros": "EUR", "$": "USD", "dollars": "USD", "£": "GBP", "pounds": "GBP"}
_CURRENCIES |= {code.lower(): code for code in ("EUR", "USD", "GBP", "CHF")}


def business(text: str) -> Business:
    """Read what the application is for."""
    words = {
        Business.SHOP: "(web|online)?shop|store|e-?commerce|ticket sales|bookings?",
        Business.RECORDS: "records?|clinics?|hospitals?|patients?|documents?|crm|erp|accounting|help ?desk",
        Business.ASSOCIATION: "association|club|charity",
        Business.SERVICE: "service|api|saas|app|platform|portal|game|school|tool",
        Business.SITE: "(web)?site|blog|news(paper)?|magazine|intranet|wiki|forum|homepage",
    }
    return choice(text, words, (Business.SERVICE, Business.SITE))


def software(text: str) -> known.Software:
    """Read what the application is built with."""
    general = (known.WORDPRESS, known.PHP, known.CONTAINER, known.PACKAGE, known.BOUGHT, known.OTHER)
    # Nearly every site has JavaScript in the browser, so it says what the server runs only if it stands alone.
    server = re.sub("(java|type)script", "", text).strip(" /,") or "node"
    return choice(server, {each: each.words for each in known.SOFTWARE}, general)


def database(text: str) -> known.Database:
    """Read which database it uses."""
    return choice(text, {each: each.words for each in known.DATABASES})


def traffic(text: str) -> Traffic:
    """Read a rate of visits, orders, pages or requests."""
    what, period_s = per(re.sub(" ?rps$", " requests/s", text))
    for counted, words in _COUNTED.items():
        if found := re.fullmatch(f"({NUMBER}) ?(?:{words})", what):
            if period_s < 1:
                raise WordError(f"{shown(text)} needs a period", f"write {what} a day, a month or a second")
            return Traffic(_within(number(found[1], whole=True), 0.1, 1e12), counted, period_s)
    if re.fullmatch(NUMBER, what):
        period = text.removeprefix(what) or " a day"
        raise WordError(f"{what} needs a unit", f"write {what} visits{period}, or orders, pages or requests")
    raise unclear(text, "40,000 visits a month, 200 orders a day or 500 requests a second")


def peak(text: str) -> float | Traffic:
    """Read the busiest day: as a multiple of the usual traffic, or its own traffic."""
    if re.search(rf"(?:{'|'.join(_COUNTED.values())}|rps)\b", text):
        return traffic(text if per(text)[1] or text.endswith("rps") else f"{text} a day")
    if re.fullmatch(NUMBER, text) and number(text, whole=True) > LIKELY_PEAK:
        raise WordError(f"{text} needs a unit", f"write {text} times, {text} visits or {text} orders")
    return _within(factor(text), 1, 1000, " times")


def growth(text: str) -> float:
    """Read next year's traffic as a multiple of today's."""
    what, period_s = per(text)
    if re.fullmatch(NUMBER, what) and number(what) > 1:
        raise WordError(f"{what} needs a unit", f"write {what} times or {what} %")
    if 0 < period_s < MONTH_S:
        raise unclear(text, "5 % a month or 3 times a year")
    each = _within(factor(what) or 1, 1, 1000, " times")
    return _within(each ** (YEAR_S / (period_s or YEAR_S)), 1, 1000, " times a year")


def data_gb(text: str) -> float:
    """Read an amount of data."""
    return _within(size_gb(text), 0, 1e7, " GB")


def uploads_gb(text: str) -> float:
    """Read the size of the uploads. Those in object storage take no room in the cluster."""
    return 0.0 if re.fullmatch("(none, )?(they are )?([io]n )?(s3|object storage)", text) else data_gb(text)


def yearly_gb(text: str) -> float:
    """Read an amount of data in a period, by default a year; return that of a year."""
    what, period_s = per(text)
    return data_gb(what) * (YEAR_S / (period_s or YEAR_S))


def outage_s(text: str) -> float:
    """Read the length of one outage."""
    if "%" in text or (per(text)[1] and not text.startswith("half")):
        raise WordError(f"{shown(text)} is a goal for all outages together", "that is the answer to `downtime`")
    return time_s(text)


def downtime_s(text: str) -> float:
    """Read an availability in percent, or a time in a period; return the seconds a year."""
    if re.fullmatch("no|no goal|no limit|any", text):
        return inf
    if text == "none":
        raise WordError("'none' can be read in two ways", "write no goal or 100 %")
    if found := re.fullmatch("([0-9]{1,3}(?:[.,][0-9]+)?) ?(?:%|percent)", text):
        return round((1 - _within(float(found[1].replace(",", ".")), 50, 100, " %") / 100) * YEAR_S, 3)
    what, period_s = (text, 0.0) if re.fullmatch(r"half an? \w+", text) else per(text)
    try:
        return time_s(what) * (YEAR_S / (period_s or YEAR_S))
    except WordError:
        raise unclear(text, "99.9 %, 4 hours a year or no goal") from None


def loss(text: str) -> Loss:
    """Read what may be lost. Whoever can spare minutes or hours can spare seconds."""
    words = {
        Loss.NEVER: r"never(?! mind)|(no|nothing)\b.* ever",
        Loss.NONE: r"^no$|none|nothing|(zero|^0(?![.,0-9]))( ?\w+)?|no (data|orders?|records?|loss)",
        Loss.SECONDS: "seconds?|minutes?|hours?|days?|[1-9][0-9]* ?(s|m|min|h|d)",
    }
    return choice(text, words, (Loss.NONE,) if "ever" in text else ())


def staff(text: str) -> Staff:
    """Read who looks after the servers."""
    if re.search("on.?call|24/7", text) and re.search(r"\b(nobody|no.?one|none)\b", text):
        raise WordError(f"{shown(text)} does not say who does the work", "write a developer, an agency or nobody")
    words = {
        # One person on call is no team: nobody is within reach all year.
        Staff.TEAM: "^(a |our )?team$|(it|ops|operations|sre) (team|department)|24/7"
        "|(^|(team|admins|administrators|developers|engineers) )on.?call",
        Staff.NOBODY: "nobody|no.?one|none|no (admin(istrator)?|it|staff)",
        Staff.ADMINISTRATOR: "(sys)?admin(istrator)?s?|agency|contractor|freelancer|devops",
        Staff.DEVELOPER: "developers?|development|devs?|programmers?|engineers?",
    }
    denied = re.search(r"\bno(body|ne|one)?\b", text)
    return choice(text, words, (Staff.ADMINISTRATOR, Staff.DEVELOPER) if not denied else (Staff.NOBODY,))


def hosting(text: str) -> Hosting:
    """Read whose servers they are."""
    words = {
        Hosting.HYPERSCALER: "hyperscaler|aws|amazon|ec2|azure|google|gcp",
        Hosting.RENTED: "rent(ed)?|vps|hetzner|ovh|ionos|netcup|strato|scaleway|digital ?ocean|linode|vultr",
        Hosting.OWN: "own|in.?house|office|on.?prem(ises?)?|colo(cation)?|data ?cent(re|er)s?|room|vmware|proxmox",
    }
    return choice(text, words, (Hosting.RENTED, Hosting.OWN))


def second_place(text: str) -> SecondPlace:
    """Read what a second place is for."""
    if re.fullmatch("(an? |our )?backup (site|servers?|location|data ?cent(re|er))", text):
        raise WordError(f"{shown(text)} may mean backups or standby", "name one of them")
    words = {
        SecondPlace.STANDBY: "stand.?by|takes? over|failover|^(2|two)( (places|sites|data ?cent(re|er)s))?$",
        SecondPlace.BACKUPS: "backups?|s3|sftp",
        SecondPlace.NONE: "none|^no$",
    }
    return choice(text, words, (SecondPlace.BACKUPS,))


def budget(text: str) -> Money | None:
    """Read an amount of money in a period, by default a month; None for no limit."""
    if re.fullmatch("no|none|no limit|any|unlimited", text):
        return None
    what, period_s = per(text)
    signs = "|".join(map(re.escape, _CURRENCIES))
    found = re.fullmatch(f"({signs})? ?({NUMBER}) ?(?(1)|({signs})?)", what)
    if not found:
        raise unclear(text, "150 EUR a month, 20k a year or no limit")
    monthly = number(found[2], whole=True) * (MONTH_S / (period_s or MONTH_S))
    return Money(monthly, _CURRENCIES.get(found[1] or found[3], ""))


def servers(text: str) -> int:
    """Read a number of servers; 0 for as many as it takes."""
    count = 0.0 if re.fullmatch("any|none", text) else number(re.sub(" servers?$", "", text), whole=True)
    if not count.is_integer():
        raise unclear(text, "3")
    return int(_within(count, 0, MOST_SERVERS))


def logs_s(text: str) -> float:
    """Read how long logs are kept."""
    return _within(time_s(text) / DAY_S, 1, 9999, " days") * DAY_S


def page_ms(text: str) -> float:
    """Read the processor time of a page; a bare number is in ms."""
    return _within(number(text) if text[-1:].isdigit() else time_s(text) * 1000, 0.1, 60_000, " ms")


def _within(value: float, least: float, most: float, unit: str = "") -> float:
    if not least <= value <= most:
        raise WordError(f"must be between {least:g} and {most:,.0f}{unit}")
    return value
