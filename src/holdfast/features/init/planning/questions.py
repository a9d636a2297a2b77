"""The questions of `holdfast init`. The first ones find out whether Holdfast fits at all."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from holdfast.features.init.planning import parsers, units
from holdfast.features.init.planning.answers import (
    Business,
    Extra,
    Hosting,
    Loss,
    Origin,
    SecondPlace,
    Staff,
    Storage,
)
from holdfast.features.init.planning.choices import Menu
from holdfast.features.init.planning.software import DATABASES, SOFTWARE


@dataclass(frozen=True, slots=True)
class Question:
    """A question to the user.

    The answer is either a choice from ``menu``, or a quantity that ``read`` parses. A question with neither of these
    accepts any text.

    - ``default``: the default answer; "" if that is derived from other answers.
    - ``examples``: sample answers, separated by semicolons.
    - ``unit``: the suffix, such as "_gb", that turns the question's key into the name of its field in `Answers`.
    """

    text: str
    default: str = ""
    examples: str = ""
    read: Callable[[str], Any] | None = None
    unit: str = ""
    menu: Menu = field(default_factory=dict)


_TRUST_MENU = {
    "yes": "all owners accept the risk: same owner, all ours",
    "no": "they must be isolated: different clients",
}
_TRAFFIC_EXAMPLES = "40,000 visits a month; 200 orders a day; 50 requests a second; 300 users at once"
_PEAK_EXAMPLES = "10 times; the same; 3,000 orders a day; 800 orders in 10 minutes; 500 users at once"
_MACHINE_EXAMPLES = "2; 3 with 8 cores, 32 GB, 2 TB"
QUESTIONS = {
    "software": Question("Which applications will run?", "other", "1, 7; Moodle; 12 WordPress", menu=SOFTWARE),
    "database": Question("Which database, not counting caches? Name one, or one per application.", menu=DATABASES),
    "trust": Question(
        "May applications share MySQL? If one is hacked, all their data is exposed.", "no", menu=_TRUST_MENU
    ),
    "staff": Question("Who will look after the servers?", "developer", menu=Staff.menu()),
    "hosting": Question("Where will the servers be?", "rented", menu=Hosting.menu()),
    "existing": Question(
        "How many machines do you already have, and what size?", "none", _MACHINE_EXAMPLES, parsers.parse_server_count
    ),
    "budget": Question(
        "What is your monthly budget, excluding wages?", "no limit", "0; $90; 5k EUR once", parsers.parse_budget
    ),
    "business": Question("What are the applications mainly used for?", "other", menu=Business.menu()),
    "extras": Question("What else do the applications need?", "mail", "queue, cache, mail", menu=Extra.menu()),
    "traffic": Question(
        "How much traffic do you usually get, in total?",
        "1,000 visits a day",
        _TRAFFIC_EXAMPLES,
        parsers.parse_traffic,
    ),
    "peak": Question("How busy is your busiest day, or your biggest rush?", "", _PEAK_EXAMPLES, parsers.parse_peak),
    "growth": Question(
        "How much will traffic grow in a year?", "20 %", "none; 3 times in 6 months", parsers.parse_growth
    ),
    "horizon": Question(
        "How far ahead should the servers be sized?", "", "6 months; 2 years", parsers.parse_horizon_s, "_s"
    ),
    "data": Question(
        "How large are the databases, without uploads?", "2 GB", "500 MB; 1 TB", parsers.parse_data_gb, "_gb"
    ),
    "data_growth": Question(
        "How fast do the databases grow?", "", "1 GB a month; 30 %", parsers.parse_yearly_gb, "_gb"
    ),
    "uploads": Question("How large are uploads and other files?", "", "5 GB; none", parsers.parse_data_gb, "_gb"),
    "uploads_growth": Question("How fast do uploads grow?", "", "5 GB a year; none", parsers.parse_yearly_gb, "_gb"),
    "storage": Question("Where will uploads be kept?", menu=Storage.menu()),
    "servers": Question(
        "How many servers do you want at the main site?", "any", "1; 3; 5", parsers.parse_server_count
    ),
    "outage": Question(
        "When a server dies, how long an outage is acceptable?", "", "30 s; 1 day", units.parse_duration_s, "_s"
    ),
    "downtime": Question(
        "How much downtime a year is acceptable?", "no goal", "8 h; 99.9 %", parsers.parse_downtime_s, "_s"
    ),
    "origin": Question("Where does the site run today?", "server", menu=Origin.menu()),
    "loss": Question("When a server dies, how much saved data may be lost?", menu=Loss.menu()),
    "second_place": Question("What do you want off-site, in case of a fire?", "backups", menu=SecondPlace.menu()),
    "logs": Question(
        "How long must logs be kept?", "30 days", "90 days; 10 years", parsers.parse_log_retention_s, "_s"
    ),
    "page_ms": Question("How much processor time does one request take?", "", "30 ms", parsers.parse_page_ms),
    "name": Question("What is the cluster called?", "the folder's name"),
    "notes": Question("Any other notes? They are listed in the plan, but do not affect it.", "no"),
}
MULTIPLE_CHOICE_KEYS = ("software", "database", "extras")
# The interactive interview skips these questions. They can still be answered in the answers file.
NOT_ASKED = ("horizon", "servers", "page_ms", "data_growth", "uploads_growth", "logs", "name")
