"""The questions of `holdfast init`, and the file that keeps their answers."""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from math import isinf
from textwrap import wrap
from types import MappingProxyType
from typing import Any

from holdfast.design import yamltext
from holdfast.design.errors import Located, SpecError
from holdfast.design.planning import parsers, software
from holdfast.design.planning.answers import Answers, Business, Counted, Traffic
from holdfast.design.planning.size import busy_per_s
from holdfast.design.planning.units import NUMBER, amount, per, plain
from holdfast.model.fields import WordError, shown

LONGEST_ANSWER = 200
# A call to an API is less work than a whole page: a rule of thumb.
API_SHARE = 0.3
_NOT_KNOWN = r"|\?+|(i |we )?(don'?t|do not) know|unknown|no idea|not sure"
_HEADING = """\
# Your answers to `holdfast init`. Change them and run it again; `holdfast describe` reads them, too.
# An answer that is commented out shows what Holdfast assumes.
"""


@dataclass(frozen=True, slots=True)
class Question:
    """One question. ``usual``: the answer that is assumed, "" if it follows from earlier ones.

    ``unit``: what the field of `Answers` has behind the key. ``asked``: whether it is asked on a terminal.
    """

    key: str
    text: str
    examples: str
    read: Callable[[str], Any]
    usual: str = ""
    unit: str = ""
    asked: bool = True


_QUESTIONS = (
    Question(
        "business",
        "What is the application for?",
        "shop, site, service (an app or API), association, records (of a clinic, an office)",
        parsers.business,
        "shop",
    ),
    Question("software", "What is it built with?", ", ".join(map(str, software.SOFTWARE)), parsers.software),
    Question(
        "database",
        "Which database does it use today?",
        ", ".join(map(str, software.DATABASES)).replace("external", "external (somebody else runs it)"),
        parsers.database,
    ),
    Question(
        "traffic",
        "How busy is it usually?",
        "40,000 visits a month, 200 orders a day, 500 requests a second",
        parsers.traffic,
        "5,000 visits a day",
    ),
    Question(
        "peak", "How busy is your busiest day?", "10 times as much, 50 % more, the same, 3,000 orders", parsers.peak
    ),
    Question("growth", "How much will traffic grow in a year?", "20 %, 10 times, none", parsers.growth, "20 %"),
    Question("data", "How large is the database, without uploads?", "500 MB, 1 TB", parsers.data_gb, unit="_gb"),
    Question(
        "data_growth", "How fast does the database grow?", "5 GB a year, 1 GB a month", parsers.yearly_gb, unit="_gb"
    ),
    Question(
        "uploads",
        "How much space do uploaded files take, such as photographs and documents?",
        "15 GB, none (also if they are in object storage)",
        parsers.uploads_gb,
        "5 GB",
        "_gb",
    ),
    Question("uploads_growth", "How fast do uploads grow?", "5 GB a year, none", parsers.yearly_gb, unit="_gb"),
    Question(
        "outage",
        "When a server dies, how long may the outage last?",
        "10 seconds, 5 minutes, 4 hours",
        parsers.outage_s,
        "5 minutes",
        "_s",
    ),
    Question(
        "downtime",
        "Do you have a goal for all outages of a year together?",
        "99.9 %, 4 hours a year, no goal",
        parsers.downtime_s,
        "no goal",
        "_s",
    ),
    Question(
        "loss",
        "When a server dies, how much saved data may be lost?",
        "a few seconds, none, never (like none, but saving stops while there is no second copy)",
        parsers.loss,
        "none",
    ),
    Question(
        "staff",
        "Who will look after the servers?",
        "nobody, a developer, an administrator or agency, a team on call",
        parsers.staff,
        "a developer",
    ),
    Question(
        "hosting",
        "Where will the servers be?",
        "own (your room or rack), rented (Hetzner, OVH and the like), AWS, Azure, Google",
        parsers.hosting,
        "rented",
    ),
    Question(
        "second_place",
        "What do you want at a second site, in case of a fire?",
        "backups, standby (servers that can take over), none",
        parsers.second_place,
        "backups",
    ),
    Question("budget", "What may it cost a month, without wages?", "150 EUR, 20k a year", parsers.budget, "no limit"),
    Question(
        "servers", "How many servers do you want in the main site?", "3, 5", parsers.servers, "any", asked=False
    ),
    Question(
        "logs", "How long must logs be kept?", "90 days, 10 years", parsers.logs_s, "30 days", "_s", asked=False
    ),
    Question(
        "page_ms",
        "How much processor time does one request take? `holdfast load` measures it.",
        "30 ms",
        parsers.page_ms,
        asked=False,
    ),
)
QUESTIONS = MappingProxyType({each.key: each for each in _QUESTIONS})
# Keys that carry their unit: the question that each answers, the unit, and the period unless the answer has one.
SHORTHANDS = {
    "visits": ("traffic", "visits", " a day"),
    "orders": ("traffic", "orders", ""),
    "requests": ("traffic", "requests", ""),
    "data_gb": ("data", "GB", ""),
    "growth_gb": ("data_growth", "GB", ""),
}


def checked(key: str, text: str) -> tuple[str, str]:
    """Return the key of the question and an answer that can be read; "" for "I don't know". Raises WordError."""
    text = " ".join(text.split())
    if len(text) > LONGEST_ANSWER or not text.isprintable():
        raise WordError(f"must be at most {LONGEST_ANSWER} printable characters")
    if key == "sites":
        key, text = "second_place", {"1": "backups", "2": "standby"}.get(text, text)
    key, unit, period = SHORTHANDS.get(key, (key, "", ""))
    if key not in QUESTIONS:
        near = get_close_matches(key.lower(), [*QUESTIONS, *SHORTHANDS], n=1, cutoff=0.75)
        raise WordError(
            "no such question", f"did you mean {near[0]!r}?" if near else f"known: {', '.join(QUESTIONS)}"
        )
    if re.fullmatch(_NOT_KNOWN, plain(text)):
        return key, ""
    what, _ = per(plain(text))
    if unit and re.fullmatch(NUMBER, what):
        text = f"{what} {unit}{plain(text).removeprefix(what) or period}"
    QUESTIONS[key].read(plain(text))
    return key, text


def understood(given: Mapping[str, str]) -> Answers:
    """Return the meaning of `checked` answers, with assumptions for those that are missing or empty."""
    found: dict[str, Any] = {}
    for key, question in QUESTIONS.items():
        text = given.get(key) or question.usual
        found[key + question.unit] = question.read(plain(text)) if text else _assumed(key, found, given)
        if key == "software" and (found["business"], found[key]) == (Business.SHOP, software.WORDPRESS):
            found[key] = software.WOOCOMMERCE
        if key == "peak" and isinstance(found[key], Traffic):
            busiest, usual = (busy_per_s(found[each], found["business"]) for each in ("peak", "traffic"))
            found[key] = max(1.0, round(busiest / usual, 1))
    return Answers(**found, given=MappingProxyType({key: given[key] for key in QUESTIONS if given.get(key)}))


def _assumed(key: str, earlier: Mapping[str, Any], given: Mapping[str, str]) -> Any:
    """Return what follows from earlier answers. At today's traffic, data is taken to grow by a quarter a year."""
    rules: dict[str, Callable[[], Any]] = {
        "software": lambda: _product(given.get("business", "")),
        "database": lambda: _mentioned(parsers.database, given.get("software", "")) or earlier["software"].database,
        "peak": lambda: 1.5 if earlier["business"] in (Business.SERVICE, Business.RECORDS) else 3.0,
        "data": lambda: 5.0 if earlier["database"].in_cluster else 0.0,
        "data_growth": lambda: earlier["data_gb"] * earlier["growth"] / 4,
        "uploads_growth": lambda: earlier["uploads_gb"] * earlier["growth"] / 4,
        "page_ms": lambda: earlier["software"].page_ms * (API_SHARE if _is_api(earlier) else 1),
    }
    return rules[key]()


def _is_api(earlier: Mapping[str, Any]) -> bool:
    return earlier["business"] is Business.SERVICE and earlier["traffic"].counted is Counted.REQUESTS


def _product(business: str) -> software.Software:
    """Return the PHP product in "a shop with WordPress". Other names are ordinary words: "a shop for windows"."""
    found = _mentioned(parsers.software, business)
    return found if found and found.hosted else software.UNKNOWN


def _mentioned(read: Callable[[str], Any], text: str) -> Any:
    """Return what the answer to another question gave away: "Java with Oracle"."""
    try:
        return read(re.sub(r"\b((an)?other|access|external|oracle(?= (java|jdk|linux)))\b", "", plain(text)))
    except WordError:
        return None


def matters(answers: Answers, key: str) -> bool:
    """Tell whether a question still makes a difference, after the answers before it."""
    if key in ("data", "data_growth"):
        return answers.database.in_cluster
    return key != "loss" or answers.has_data


def in_words(answers: Answers, key: str) -> str:
    """Return an answer as it was understood or assumed, in words that can be given as an answer again."""
    question = QUESTIONS[key]
    value = getattr(answers, key + question.unit)
    yearly = " a year" if key.endswith("_growth") or key == "downtime" else ""
    if question.unit == "_gb":
        return f"{round(value, 2 if value >= 1 else 6):.12g} GB{yearly}"
    if question.unit == "_s":
        return question.usual if isinf(value) else amount(value) + yearly
    if key == "growth" and value < 2:
        return f"{round((value - 1) * 100, 1):g} %"
    form = {"peak": "{:.4g} times", "growth": "{:.4g} times", "page_ms": "{:g} ms", "budget": "{} a month"}
    if isinstance(value, float):
        value = round(value, 2)
    return "unknown" if value is software.UNKNOWN else form.get(key, "{}").format(value) if value else question.usual


def read_answers(text: str, file: str) -> Answers:
    """Return the answers in a YAML text; ``file`` is its name in problems. Raises SpecError."""
    root, malformed = yamltext.read(text, file)
    if malformed:
        raise SpecError(malformed)
    if root is None or not isinstance(root.value, dict) or not root.value:
        raise SpecError(
            [Located(file, 1, 1, "this file contains no answers", "write for example traffic: 900 visits a day")]
        )
    given: dict[str, str] = {}
    wrong = []
    for written, entry in root.value.items():
        try:
            key, answer = checked(written, _as_written(entry.node))
            if key in given:
                raise WordError(f"{shown(key)} is answered twice", "keep one of the answers")
            given[key] = answer
        except WordError as error:
            wrong.append(Located(file, entry.at.line, entry.at.column, f"{written[:60]}: {error}", error.hint))
    if wrong:
        raise SpecError(wrong)
    return understood(given)


def _as_written(node: yamltext.Node) -> str:
    """Return a value as it was typed: to YAML, 40.000 is forty."""
    if isinstance(node.value, dict | tuple):
        raise WordError("must be one answer, not a list or mapping")
    return "" if node.value is None else getattr(node.value, "written", str(node.value))


def answers_text(answers: Answers) -> str:
    """Return the file that keeps answers in the words in which they were given, each below its question."""
    return _HEADING + "".join(f"{line}\n" for each in QUESTIONS.values() for line in _kept(answers, each))


def _kept(answers: Answers, question: Question) -> Iterator[str]:
    yield ""
    yield from wrap(f"{question.text} ({question.examples})", 116, initial_indent="# ", subsequent_indent="# ")
    if text := answers.given.get(question.key):
        bare = re.fullmatch(r"\w[^:#]*", text)
        yield f"{question.key}: {text if bare else json.dumps(text, ensure_ascii=False)}"
    elif question.key == "business":
        # A file of nothing but comments would hold no answers.
        yield f"{question.key}: unknown  # {in_words(answers, question.key)}"
    else:
        yield f"# {question.key}: {in_words(answers, question.key)}"
