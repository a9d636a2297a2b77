"""Answers as people write them: each is understood or asked back, and none is misread."""

import random
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.fields import FieldError
from holdfast.features.init.planning.choices import parse_picks
from holdfast.features.init.planning.prices import PRICES, read_prices
from holdfast.features.init.planning.questions import QUESTIONS
from holdfast.features.init.planning.reading import (
    format_answer,
    format_answers_file,
    interpret_answers,
    load_answers,
    read_answers,
    validate_answer,
)
from holdfast.features.init.planning.units import normalize_answer

UNDERSTOOD = {
    **{
        f"traffic: {it} visits a day": "40,000 visits a day"
        for it in ("40.000", "40,000", "40_000", "40 000", "40'000", "4e4")
    },
    **{f"data: {it}": "1000 GB" for it in ("1 TB", "1TB", "1.000,0 GB", "one terabyte")},
    "traffic: about 1,5 million page views monthly": "1,500,000 pages a month",
    "traffic: 500rps": "500 requests a second",
    "data: 1,5 GB": "1.5 GB",
    "data: 0.500 TB": "500 GB",
    "data: 1 TiB": "1099.51 GB",
    "uploads: 15 GB photographs": "15 GB",
    "data_growth: 500 MB a month": "6 GB a year",
    "growth: x10": "10 times as much in a year",
    "growth: ten times in a year": "10 times as much in a year",
    "growth: 10 % a month": "3.14 times as much in a year",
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
    "traffic: 150 orders a working day": "150 orders a day",
    "traffic: 500 concurrent users": "500 users at once",
    "traffic: 50-100 orders a day": "100 orders a day",
    "traffic: a few hundred visitors a week": "300 visits a week",
    "peak: 8000 orders in 10 minutes": "8,000 orders in 10 minutes",
    "peak: 900 tickets in the first half an hour": "900 orders in 30 minutes",
    "growth: not much": "10 % a year",
    "growth: 3 times in 6 months": "9 times as much in a year",
    "growth: x3 in half a year": "9 times as much in a year",
    "growth: doubling every 6 months": "4 times as much in a year",
    "outage: a few hours": "3 hours",
    "outage: 1-2 hours": "2 hours",
    "outage: up to a day is fine": "1 day",
    "outage: no more than 5 minutes": "5 minutes",
    "software: 1 7": "WordPress, Node.js",
    "software: [12 WordPress sites, Moodle x 2]": "12 WordPress, 2 Moodle",
    "software: MediaWiki and Java/Tomcat": "MediaWiki, Tomcat",
    "software: PHP 5.6": "PHP 5",
    "business: web application": "service",
    "business: notary's office": "records",
    "loss: 5 minutes": "seconds",
    "loss: 24 hours": "day",
    "budget: 6000 EUR once": "100 EUR a month",
    "traffic: 300 daily users": "300 visits a day",
    "traffic: 200 orders a day on weekdays": "200 orders a day",
    "software: php-shop": "PHP shop",
    "staff: two of us, part-time": "part-time",
    "staff: our IT technician": "administrator",
    "staff: a small team": "developer",
    "business: practice website": "site",
    "business: B2B SaaS": "service",
    "hosting: 3 donated old servers": "own",
    "software: 10 year old PHP": "old PHP",
    "software: self-hosted Nextcloud": "Nextcloud",
    "extras: contact form emails, cron": "mail, cron",
    "existing: two old Dells, 8 cores 32 GB 4 TB": "2 with 8 processors, 32 GB of memory and 4000 GB of disk",
    "growth: no growth": "0 % a year",
    "data_growth: 30% a year": "0.6 GB a year",
    "uploads_growth: doubles every year": "5 GB a year",
    "peak: 400 at once during exams": "400 users at once",
    "peak: Black Friday 10x": "10 times",
    "downtime: 99.9": "8.8 hours a year",
    "loss: can't lose any orders": "none",
    "loss: half an hour of orders": "seconds",
    "staff: me": "developer",
    "staff: our IT guy": "administrator",
    "staff: a volunteer": "part-time",
    "hosting: cloud": "rented",
    "loss: a few seconds": "seconds",
    "staff: we have no IT staff": "nobody",
    "hosting: we'd rent them": "rented",
    "storage: on the server": "folders",
    "loss: we can't lose orders": "none",
    "loss: last night's backup is fine": "day",
    "trust: they are different clients": "no",
    "extras: order emails and a test site": "mail, staging",
    "business: local newspaper": "site",
    "peak: 5 times more than usual": "5 times",
    "peak: twice as many as usual": "2 times",
    "peak: the same all year": "the same",
    "loss: cannot lose a sold ticket": "none",
    "traffic: 25 people all day": "25 users at once",
    "hosting: Hetzner dedicated": "VPS",
    "loss: no booking may be lost": "none",
    "software: Omeka S (PHP)": "PHP",
    "data: 6 GB and 500 MB": "6.5 GB",
    "horizon: half a year": "6 months",
}
UNUSED = {
    "software: WordPress and a Node API": "api",
    "software: Django in Docker": "Django",
    "business: city library": "city",
    "loss: scans must never be lost": "scans must … be lost",
    "business: funeral home": "funeral home",
    "database: MySQL 8": "MySQL 8",
    "extras: mail, PDF export": "pdf export",
    "existing: 2 servers, 32 GB RAM": "32 GB RAM",
    "traffic: 900 pupils, 200 at once": "900 pupils",
    "software: PHP (written for us in 2014)": "written for us in 2014",
    "staff: one administrator on Tuesdays": "on tuesdays",
    "hosting: 2 own servers in one room": "2 servers in 1 room",
    "existing: 3 donated old servers": "donated old servers",
    "traffic: 3,000 requests a second at the weekend": "at the weekend",
    "uploads: 60 GB of drawings": "of drawings",
    "outage: 15 minutes during office hours": "during office hours",
    "extras: mail, Kafka": "Kafka",
    "{database: none, data: 5 GB}": "5 GB",
}
ASKED_BACK = {
    "data_growth: about the same as traffic": "not clear",
    "data_growth: twice as fast as traffic": "not clear",
    "uploads_growth: the same": "not clear",
    "uploads_growth: a little faster": "not clear",
    "uploads_growth: 1 GB of photos a month": "not clear",
    "uploads: 2 GB for each site": "not clear",
    "growth: same as last year": "not clear",
    "growth: shrinking 10 %": "not clear",
    "budget: 50 EUR more than today": "not clear",
    "software: C#": "as older C# does",
    "software: a Minecraft server in Java": "choices",
    "software: Java on Windows": "choices",
    "software: 99": "choices",
    "software: WordPress and Omeka": "choices",
    "staff: we have no admin": "choices",
    "hosting: moving away from AWS": "choices",
    "outage: not even 5 minutes": "not clear",
    "{software: WordPress, database: Postgres}": "only be planned with the database MySQL",
    "hosting: Microsoft data centre": "Amazon, Microsoft or Google",
    "hosting: our own AWS account": "choices",
    "second_place: standby is not needed": "choices",
    "peak: 8000 orders": "needs a time period",
    "uploads: 5 GB of photos and 2 TB of scans": "not clear",
    "logs: long": "90 days",
    "peak: 500": "500 times, or 500 visits",
    "downtime: four nines": "99.9 %",
    "data: 1.500 GB": "write 1500 or 1.5",
    "data: 1,500 GB": "write 1500 or 1.5",
    "data: 600": "needs a unit",
    "data: 5 GB a month": "not clear",
    "outage: 60": "60 seconds, 60 minutes",
    "outage: 99.9%": "not clear",
    "outage: 1 minute a year": "not clear",
    "outage: 1h30": "not clear",
    "logs: 6m": "between",
    "traffic: 40,000 a month": "40,000 visits a month",
    "traffic: 40 visits/m": "not clear",
    "growth: 20": "20 times or 20 %",
    "growth: 200 %": "two ways",
    "peak: 0": "between",
    "peak: -5": "not clear",
    "peak: true": "not clear",
    "peak: .inf": "not clear",
    "peak: 1,00,0": "not clear",
    "peak: " + "9" * 5000: "at most 400",
    "servers: 31": "between 0 and 30",
    "servers: 3.5": "not clear",
    "database: not Oracle": "choices",
    "database: Oracle and MySQL": "name one",
    "second_place: no standby": "choices",
    "loss: not a second": "choices",
    "budget: 5 € $": "not clear",
    "peak: 2\ntrafic: 3": "2:1: trafic: no such question; did you mean 'traffic'?",
    "peak: 5\npeak: 5": "duplicate key",
    "peak: {a: 1}": "not a mapping",
    "peak: 1\n---\npeak: 2": "second document",
    "peak: \0": "NUL",
    "\tvisits: 1": "tab",
    "a0: &a0 [1]\n" + "".join(f"a{it + 1}: &a{it + 1} [*a{it}, *a{it}, *a{it}]\n" for it in range(20)): "more than",
    **dict.fromkeys(("", "{}", "a shop", "- 1"), "contains no answers"),
}


@pytest.mark.parametrize(("text", "meaning"), UNDERSTOOD.items())
def test_an_answer_is_understood(text: str, meaning: str) -> None:
    answers = read_answers(text, "a.yaml")
    assert [format_answer(answers, key) for key in answers.texts] == [meaning]


@pytest.mark.parametrize(("text", "words"), ASKED_BACK.items(), ids=lambda each: ascii(each[:30]))
def test_an_unclear_answer_is_asked_back(text: str, words: str) -> None:
    with pytest.raises(SpecError, match=r"^a\.yaml:\d+:\d+: ") as told:
        read_answers(text, "a.yaml")
    assert words in str(told.value)


@pytest.mark.parametrize("content", ["# Bäckerei".encode("latin-1"), bytes(range(256))], ids=len)
def test_a_file_in_another_encoding_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "answers.yaml").write_bytes(content)
    with pytest.raises(SpecError, match="save it as UTF-8"):
        load_answers(tmp_path / "cluster.yaml")


@pytest.mark.parametrize(("text", "words"), UNUSED.items())
def test_words_that_are_not_used_are_kept(text: str, words: str) -> None:
    assert [each for _, each in read_answers(text, "a.yaml").unused_parts] == [words]


@pytest.mark.parametrize("key", [key for key, each in QUESTIONS.items() if each.menu])
def test_every_number_and_name_that_a_menu_shows_picks_its_choice(key: str) -> None:
    menu = QUESTIONS[key].menu
    for at, (choice, description) in enumerate(menu.items(), start=1):
        for name in filter(None, (str(at), str(choice), *description.partition(": ")[2].split(", "))):
            assert [(each.choice, each.rest) for each in parse_picks(normalize_answer(name), menu)] == [(choice, "")]


@pytest.mark.parametrize("databases", ["", "postgres", "mysql, postgres", "postgres, mysql"])
def test_each_application_gets_its_own_database(databases: str) -> None:
    answers = interpret_answers({"software": "wordpress, node", "database": databases})
    assert str(answers) == "WordPress with MySQL, Node with PostgreSQL"


@pytest.mark.parametrize("given", [{}, {"name": 'shop: "Müller" #1', "budget": "1.500", "data": "~ 3 GB"}])
def test_kept_answers_mean_the_same(given: dict[str, str]) -> None:
    assert read_answers(format_answers_file(interpret_answers(given)), "a.yaml") == interpret_answers(given)


def test_what_is_assumed_can_be_given_as_an_answer() -> None:
    usual = interpret_answers({})
    again = interpret_answers({key: validate_answer(key, format_answer(usual, key)) for key in QUESTIONS})
    assert replace(again, texts=usual.texts) == usual


@pytest.mark.slow
def test_no_mix_of_words_ends_in_a_traceback() -> None:
    dice = random.Random(1)
    words = [*" ".join((*UNDERSTOOD, *ASKED_BACK)).split(), "²", "٣", "9e9", "/", "nan"]
    for _ in range(100):
        text = dice.choice(("", " ")).join(dice.choices(words, k=dice.randint(1, 3)))
        for key in QUESTIONS:
            with suppress(FieldError):
                answers = interpret_answers({key: validate_answer(key, text)})
                assert read_answers(format_answers_file(answers), "a.yaml") == answers


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("USD: 0.9, ", "", "rates"),
        ("USD:", "YEN:", "YEN"),
        ("price: 640", "price: 1.200", "two ways"),
        ("own: 1.5", "own: 1,5", "number"),
        ("hour:", "huor:", "'hour'"),
    ],
)
def test_a_wrong_price_is_told_with_its_place(old: str, new: str, words: str) -> None:
    with pytest.raises(SpecError, match=rf"prices:\d+:\d+: .*{words}"):
        read_prices(PRICES.replace(old, new))


def test_a_queue_or_a_cache_counts_wherever_it_is_named() -> None:
    answers = interpret_answers({"software": "Rails with Sidekiq", "database": "Postgres and Redis"})
    assert (format_answer(answers, "extras"), answers.unused_parts) == ("mail, queue, cache", ())


@pytest.mark.parametrize("traffic", ["80 req/s at peak", "20 requests a second peak", "peak 80 req/s"])
def test_traffic_at_the_peak_gets_no_assumed_peak_on_top(traffic: str) -> None:
    given = {"traffic": traffic}
    assert (interpret_answers(given).peak, interpret_answers(given).unused_parts) == (1, ())
    assert [interpret_answers(given | each).peak for each in ({"peak": "2x"}, {"traffic": "80 req/s off peak"})] == [
        2,
        3,
    ]


def test_a_database_goes_to_the_application_that_it_names() -> None:
    answers = interpret_answers(
        {"software": "Nextcloud, Drupal", "database": "MySQL for Drupal, Postgres for Nextcloud"}
    )
    assert str(answers) == "Nextcloud with PostgreSQL, Drupal with MySQL"


def test_no_room_is_planned_for_staging_that_cannot_work() -> None:
    answers = interpret_answers({"extras": "staging, mail", "second_place": "standby"})
    assert (format_answer(answers, "extras"), answers.unused_parts[0][0]) == ("mail", "extras")


def test_growth_may_be_called_more() -> None:
    assert (
        format_answer(interpret_answers({"uploads_growth": "80 GB more each year"}), "uploads_growth")
        == "80 GB a year"
    )


def test_a_price_table_may_omit_optional_prices() -> None:
    assert read_prices(PRICES.replace("\nshared:", "\n# shared:")) == read_prices()
