"""Answers as people write them: each is understood or asked back, and none is misread."""

import random
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.design.errors import SpecError
from holdfast.design.planning.prices import PRICES, read_prices
from holdfast.design.planning.questions import QUESTIONS, answers_text, checked, in_words, read_answers, understood
from holdfast.design.planning.saved_answers import load_answers
from holdfast.model.fields import WordError

UNDERSTOOD = {
    **{f"visits: {it}": "40,000 visits a day" for it in ("40.000", "40,000", "40_000", "40 000", "40'000", "4e4")},
    **{f"data_gb: {it}": "1000 GB" for it in ("1 TB", "1TB", "1000", "1.000,0", "one terabyte")},
    "visits: 100.0": "100 visits a day",
    "visits: 3k": "3,000 visits a day",
    "visits: 40,000 a month": "40,000 visits a month",
    "visits: 500 requests/s": "500 requests a second",
    "orders: 3000/week": "3,000 orders a week",
    "traffic: about 1,5 million page views monthly": "1,500,000 pages a month",
    "traffic: 500rps": "500 requests a second",
    "data_gb: 1,5": "1.5 GB",
    "data: 0.500 TB": "500 GB",
    "data: 1 TiB": "1099.51 GB",
    "uploads: 15 GB photographs": "15 GB",
    "data_growth: 500 MB a month": "6 GB a year",
    "growth: x10": "10 times",
    "growth: ten times in a year": "10 times",
    "growth: 10 % a month": "3.14 times",
    "peak: 200% more": "3 times",
    "outage: 1 hour": "1 hour",
    "outage: at most 1 minute": "1 minute",
    "outage: 1h30m": "90 minutes",
    "outage: 1d": "1 day",
    "outage: half an hour": "30 minutes",
    "downtime: 99.9%": "8.8 hours a year",
    "downtime: 99,999 %": "5.3 minutes a year",
    "downtime: an hour a month": "12 hours a year",
    "logs: 10y": "10 years",
    "budget: 1.500 €": "1,500 EUR a month",
    "budget: $24k a year": "2,000 USD a month",
    "budget: 0": "0 a month",
    "business: clinic": "records",
    "business: API for a phone app": "service",
    "software: WordPress with WooCommerce, in PHP": "WooCommerce",
    "software: Python/Django in Docker": "Django",
    "software: a package from a vendor": "a vendor's package",
    "software: ASP.NET Core": ".NET Core",
    "growth: 100 %": "2 times",
    "database: mysql": "MySQL/MariaDB",
    "database: MS SQL Server 2019": "SQL Server",
    "loss: zero, no record may ever be lost": "never",
    "loss: 0 seconds": "none",
    "loss: 0.5 seconds": "seconds",
    "staff: no administrator": "nobody",
    "staff: no admin, two developers": "developer",
    "staff: our dev team": "developer",
    "hosting: our own AWS account": "hyperscaler",
    "sites: 2": "standby",
    "staff: a developer on call": "developer",
    "staff: a team on call": "team",
    "staff: four engineers on call": "team",
    "software: PHP and JavaScript": "PHP",
    "software: TypeScript": "Node.js",
    "software: Magento, in PHP": "a PHP shop system",
    "uploads: in S3": "0 GB",
    "outage: no more than 5 minutes": "5 minutes",
    "loss: never more than a few seconds": "seconds",
    "growth: 20 %": "20 %",
    # Against the assumed 5,000 visits a day, at 30 visits an order.
    "peak: 3000 orders": "18 times",
    "peak: 20k visits a day": "4 times",
}
ASKED_BACK = {
    "staff: nobody on call": "who does the work",
    "second_place: a backup data centre": "backups or standby",
    "business: support ticket system": "choose from",
    "loss: never mind": "choose from",
    "peak: 500": "500 times, 500 visits",
    "downtime: four nines": "99.9 %",
    "data_gb: 1.500": "write 1500 or 1.5",
    "data: 1,500 GB": "write 1500 or 1.5",
    "data: 600": "needs a unit",
    "data: 5-10 GB": "not clear",
    "data: 5 GB a month": "not clear",
    "outage: 60": "60 seconds, 60 minutes",
    "outage: 99.9%": "`downtime`",
    "outage: 1 minute a year": "`downtime`",
    "outage: a few hours": "4 hours",
    "outage: 1h30": "not clear",
    "logs: 6m": "between",
    "orders: 3000": "needs a period",
    "traffic: 40,000 a month": "write 40,000 visits a month",
    "traffic: 40 visits/m": "not clear",
    "growth: 20": "20 times or 20 %",
    "growth: 200 %": "two ways",
    "visits: 0": "between",
    "visits: -5": "not clear",
    "visits: true": "not clear",
    "visits: .inf": "not clear",
    "visits: 1,00,0": "not clear",
    "visits: " + "9" * 5000: "at most 200",
    "servers: 31": "between 0 and 30",
    "servers: 3.5": "not clear",
    "database: not Oracle": "choose from",
    "database: Oracle and MySQL": "name one",
    "second_place: no standby": "choose from",
    "hosting: cloud": "choose from",
    "loss: not a second": "choose from",
    "budget: 5 € $": "not clear",
    "peak: 2\nvists: 3": "2:1: vists: no such question; did you mean 'visits'?",
    "visits: 5\norders: 3 a day": "answered twice",
    "visits: 5\nvisits: 5": "duplicate key",
    "visits: [1, 2]": "one answer",
    "visits: {a: 1}": "one answer",
    "visits: 1\n---\npeak: 2": "second document",
    "visits: \0": "NUL",
    "\tvisits: 1": "tab",
    "a0: &a0 [1]\n" + "".join(f"a{it + 1}: &a{it + 1} [*a{it}, *a{it}, *a{it}]\n" for it in range(20)): "more than",
    **dict.fromkeys(("", "{}", "a shop", "- 1"), "contains no answers"),
}


@pytest.mark.parametrize(("text", "meaning"), UNDERSTOOD.items())
def test_an_answer_is_understood(text: str, meaning: str) -> None:
    answers = read_answers(text, "a.yaml")
    assert [in_words(answers, key) for key in answers.given] == [meaning]


@pytest.mark.parametrize(("text", "words"), ASKED_BACK.items(), ids=lambda each: ascii(each[:30]))
def test_an_unclear_answer_is_asked_back(text: str, words: str) -> None:
    with pytest.raises(SpecError, match=r"^a\.yaml:\d+:\d+: ") as told:
        read_answers(text, "a.yaml")
    assert words in str(told.value)


@pytest.mark.parametrize(
    "content", ["# Bäckerei".encode("latin-1"), "peak: 2".encode("utf-16"), bytes(range(256))], ids=len
)
def test_a_file_in_another_encoding_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "answers.yaml").write_bytes(content)
    with pytest.raises(SpecError, match="save it as UTF-8"):
        load_answers(tmp_path / "cluster.yaml")


def test_one_answer_gives_away_another() -> None:
    assert str(understood({"business": "a shop with WordPress"}).database) == "MySQL/MariaDB"
    assert str(understood({"software": "Java with Oracle"}).database) == "Oracle"
    assert str(understood({"business": "a shop for windows"}).software) == "unknown software"
    for each in ("custom access control", "Oracle Java", "Django, by an external agency"):
        assert str(understood({"software": each}).database) == "PostgreSQL"


@pytest.mark.parametrize("given", [{}, {"business": 'shop: "Müller" #1', "budget": "1.500", "data": "~ 3 GB"}])
def test_kept_answers_mean_the_same(given: dict[str, str]) -> None:
    assert read_answers(answers_text(understood(given)), "a.yaml") == understood(given)


def test_what_is_assumed_can_be_given_as_an_answer() -> None:
    usual = understood({})
    again = understood(dict(checked(key, in_words(usual, key)) for key in QUESTIONS))
    assert replace(again, given=usual.given) == usual


@pytest.mark.slow
def test_no_mix_of_words_ends_in_a_traceback() -> None:
    dice = random.Random(1)
    words = [*" ".join((*UNDERSTOOD, *ASKED_BACK)).split(), "²", "٣", "9e9", "/", "nan"]
    for _ in range(500):
        text = dice.choice(("", " ")).join(dice.choices(words, k=dice.randint(1, 3)))
        for key in QUESTIONS:
            with suppress(WordError):
                answers = understood(dict([checked(key, text)]))
                assert read_answers(answers_text(answers), "a.yaml") == answers


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [("price: 640", "price: 1.200", "two ways"), ("own: 1.5", "own: 1,5", "number"), ("hour:", "huor:", "'hour'")],
)
def test_a_wrong_price_is_told_with_its_place(old: str, new: str, words: str) -> None:
    with pytest.raises(SpecError, match=rf"prices:\d+:\d+: .*{words}"):
        read_prices(PRICES.replace(old, new))
