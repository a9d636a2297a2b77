"""From words, typed or in a file, to `Answers` and back. What is not used or not given is kept on record."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from difflib import get_close_matches
from itertools import cycle
from math import isinf
from pathlib import Path
from statistics import mean
from textwrap import wrap
from typing import Any

from holdfast.design import yamltext
from holdfast.design.errors import Located, SpecError
from holdfast.design.load import STDIN, cluster_text
from holdfast.design.planning import software
from holdfast.design.planning.answers import Answers, App, Business, Extra, Hosting, Loss, SecondPlace, Storage
from holdfast.design.planning.choices import Pick, named, pick, picks
from holdfast.design.planning.parsers import Multiple, Traffic, hardware, quantity
from holdfast.design.planning.questions import QUESTIONS, SEVERAL
from holdfast.design.planning.size import busy_per_s
from holdfast.design.planning.units import DAY_S, HOUR_S, MINUTE_S, NEGATION, YEAR_S, amount, months, plain, time_s
from holdfast.model.errors import UsageError
from holdfast.model.fields import WordError

ANSWERS_FILE = "answers.yaml"
LONGEST_ANSWER = 400
_NOT_KNOWN = r"|\?+|(i |we )?(don'?t|do not) (know|care)|unknown|no idea|not sure|n/a"
_SMALL = "(very )?(tiny|small|little|low)|not much"
# People name these with their software or their database.
_IMPLIED = {each: each.description for each in (Extra.QUEUE, Extra.CACHE)}
_LOSSES_S = {Loss.DAY: DAY_S, Loss.HOUR: HOUR_S, Loss.SECONDS: 1, Loss.NONE: 0}
_AT_PEAK = r"\b((at|during|in|on) (the |our )?(peak|busiest)\b|(?<!off.)(?<!non.)(?<!no )peak$|^peak\b)"
_REMARK = r"\(([^()]*)\)"


def checked(key: str, text: str) -> str:
    """Return an answer that can be read; "" for "I don't know". Raises WordError."""
    text = " ".join(text.split())
    if len(text) > LONGEST_ANSWER or not text.isprintable():
        raise WordError(f"must be at most {LONGEST_ANSWER} printable characters")
    if key not in QUESTIONS:
        near = get_close_matches(key.lower(), QUESTIONS, n=1, cutoff=0.75)
        hint = f"did you mean {near[0]!r}?" if near else f"known: {', '.join(QUESTIONS)}"
        raise WordError("no such question", hint)
    if re.fullmatch(f"{_NOT_KNOWN}|{_SMALL}" if key in ("traffic", "data", "uploads") else _NOT_KNOWN, plain(text)):
        return ""
    try:
        _read(key, text)
    except WordError as error:
        hint = f"write for example {QUESTIONS[key].examples}. Put any remark in brackets"
        raise WordError(str(error), error.hint or hint) from None
    # A number would mean something else once the menu changes.
    names = {str(at): str(each) for at, each in enumerate(QUESTIONS[key].menu, start=1)}
    numbers = re.split("[, ]+", text)
    return ", ".join(names[each] for each in numbers) if names.keys() >= set(numbers) else text


def _read(key: str, text: str) -> tuple[Any, list[str]]:
    """Return the meaning of an answer, and its words that play no part in it."""
    text = hardware(text)[1] if key == "existing" else text
    question, words, remarks = QUESTIONS[key], plain(re.sub(_REMARK, " ", text)), re.findall(_REMARK, text)
    if question.read:
        value, rest = quantity(question.read, words)
        return value, [rest, *remarks]
    if not question.menu:
        return text, [text] if key == "notes" and words not in ("no", "none", "nothing") else []
    if key == "software" and not re.search("[0-9]", words) and not named(words, question.menu)[0]:
        words, remarks = plain(re.sub("[()]", " ", text)), []  # As in "Omeka (PHP)".
    value, rests = _loss(words) if key == "loss" else _chosen(key, words)
    return value, [*rests, *remarks]


def _loss(words: str) -> tuple[Loss, list[str]]:
    """Read a loss, which people also give as a time, or as "no order may be lost"."""
    if re.match(r"0|[0-9.-]+ ?[a-z]|an? ", words):
        lost_s, rest = quantity(time_s, words.replace("'s ", " of "))
        return next(loss for loss, least_s in _LOSSES_S.items() if lost_s >= least_s), [rest]
    return _chosen("loss", re.sub(r"^no (lost \w+|\w+ ((may|must|can) be )?lost)$", Loss.NONE, words))


def _chosen(key: str, words: str) -> tuple[Any, list[str]]:
    """Return a choice, or the picks if there may be several, and the other words."""
    if key in ("software", "database") and _implied(words):
        words = named(words, _IMPLIED)[1].replace("…", "") or words
    menu, other = QUESTIONS[key].menu, {"business": Business.OTHER, "extras": Extra.OTHER}.get(key)
    found = picks(words, menu, other) if key in SEVERAL else [pick(words, menu, other)]
    countable = key in ("software", "staff")
    rests = [each.rest if countable or each.times == 1 else f"{each.times} {each.rest}".strip() for each in found]
    rests += [each.name for each in found if each.choice is Extra.OTHER]
    return found if key in SEVERAL else found[0].choice, rests


def _implied(words: str) -> list[Extra]:
    return [] if re.search(NEGATION, words) else list(named(re.sub(_REMARK, "", words), _IMPLIED)[0])


def understood(given: Mapping[str, str]) -> Answers:
    """Return the meaning of `checked` answers, with assumptions for the others. Raises WordError if they conflict."""
    given = {key: given[key] for key in QUESTIONS if given.get(key)}
    found: dict[str, Any] = {"rush": None, "existing_size": hardware(given.get("existing", ""))[0]}
    unused: list[tuple[str, str]] = []
    for key, question in QUESTIONS.items():
        text = given.get(key, question.usual)
        if key == "peak" and not text and re.search(_AT_PEAK, given.get("traffic", "").lower()):
            text, unused = "the same", [each for each in unused if not re.match(_AT_PEAK, each[1])]
        value, rests = _read(key, text) if text else (_assumed(key, found), [])
        if isinstance(value, Multiple):
            today_gb, years = found[key.replace("growth", "gb")], found["horizon_s"] / YEAR_S
            value = today_gb * (value**years - 1) / years
        if key == "peak" and isinstance(value, Traffic):
            busiest, usual = (busy_per_s(each, found["business"]) for each in (value, found["traffic"]))
            found["rush"], value = value, max(1.0, busiest / usual)
        found[key + question.unit] = value
        unused += [(key, each) for each in rests if each.strip()]
    apps = tuple(_apps(found.pop("software"), found.pop("database")))
    implied = [each for key in ("software", "database") for each in _implied(plain(given.get(key, "")))]
    found["extras"] = tuple(dict.fromkeys([each.choice for each in found["extras"]] + implied))
    return _reconciled(Answers(**found, apps=apps, given=given, unused=tuple(unused)))


def _reconciled(answers: Answers) -> Answers:
    """Set aside the answers that other answers make pointless or impossible."""
    apps, given, unused = answers.apps, answers.given, list(answers.unused)
    if answers.rush and answers.peak == 1:
        unused.append(("peak", f"{answers.rush}, which is no more than the usual traffic"))
        answers = replace(answers, rush=None)
    if Extra.QUEUE in answers.extras and all(each.software.fixed for each in apps):
        unused.append(("extras", "queue, which these applications do not need"))
    contained = all(each.software is software.CONTAINER for each in apps)
    if Extra.STAGING in answers.extras and (contained or answers.second_place is SecondPlace.STANDBY):
        unused.append(("extras", "staging, which does not work with two sites or containers: use a lab instead"))
        answers = replace(answers, extras=tuple(it for it in answers.extras if it != Extra.STAGING) or (Extra.NONE,))
    if not answers.databases:
        unused += [(key, given[key]) for key in ("data", "data_growth") if key in given]
        answers = replace(answers, data_gb=0.0, data_growth_gb=0.0)
    return replace(answers, unused=tuple(unused))


def _apps(chosen: Sequence[Pick], picked: Sequence[Pick]) -> Iterator[App]:
    """Give each application its database. The answer may name or skip those that have no choice."""
    # "MySQL for Drupal" counts wherever it stands.
    order = {plain(app.name): at for at, app in enumerate(chosen)}
    places = [next((order[app] for app in order if app in each.rest), at) for at, each in enumerate(picked)]
    databases = [each.choice for _, each in sorted(zip(places, picked, strict=True), key=lambda pair: pair[0])]
    free = [each.name for each in chosen if not each.choice.fixed]
    for each in chosen:
        if each.choice.fixed and len(databases) > len(free) and each.choice.database in databases:
            databases.remove(each.choice.database)
    if databases and not free:
        raise WordError(f"{chosen[0].name} is planned with the database {chosen[0].choice.database} only")
    if len(set(databases)) > 1 and len(databases) != len(free):
        raise WordError("each application has one database", f"name one for all, or one each for {', '.join(free)}")
    in_turn = cycle(databases)
    for kind, name, times, _ in chosen:
        yield App(name, times, kind, kind.database if kind.fixed else next(in_turn, kind.database))


def _assumed(key: str, earlier: Mapping[str, Any]) -> Any:
    """Return what follows from earlier answers. At today's traffic, data is taken to grow by a quarter a year."""
    match key:
        case "peak":
            return 1.5 if earlier["business"] in (Business.SERVICE, Business.RECORDS) else 3.0
        case "data_growth" | "uploads_growth":
            return earlier[key.replace("growth", "gb")] * earlier["growth"] / 4
        case "horizon":
            return YEAR_S * (3 if earlier["hosting"] is Hosting.OWN else 1)
        case "uploads":
            return 5.0 if any(each.choice.database.engine for each in earlier["software"]) else 0.0
        case "storage":
            contained = all(each.choice is software.CONTAINER for each in earlier["software"])
            return Storage.BUCKET if contained else Storage.FOLDERS
        case "outage":
            return DAY_S if earlier["servers"] == 1 else 5 * MINUTE_S
        case "loss":
            return Loss.HOUR if earlier["outage_s"] > 4 * HOUR_S or earlier["servers"] == 1 else Loss.NONE
        case "page_ms":
            # Nobody has said which application gets the traffic, so the slowest counts most.
            times_ms = [each.choice.page_ms for each in earlier["software"]]
            return round(mean((max(times_ms), mean(times_ms))))
    return []


def matters(answers: Answers, key: str) -> bool:
    """Tell whether a question makes a difference, given the other answers."""
    return {
        "database": not all(each.software.fixed for each in answers.apps),
        "trust": answers.shares_mysql,
        "data": bool(answers.databases),
        "data_growth": bool(answers.databases),
        "uploads_growth": answers.uploads_gb > 0,
        "storage": answers.uploads_gb > 0,
        "loss": answers.has_data,
    }.get(key, True)


def assumptions(answers: Answers) -> list[tuple[str, str]]:
    """Return the answers that matter and that nobody gave, as (key, value)."""
    keys = (key for key in QUESTIONS if key not in (*answers.given, "horizon", "servers", "name", "notes"))
    return [(key, in_words(answers, key)) for key in keys if matters(answers, key)]


def in_words(answers: Answers, key: str) -> str:
    """Return an answer as it was understood or assumed, in words that can be given as an answer again."""
    if key in SEVERAL:
        databases = [each.database for each in answers.apps]
        return ", ".join(map(str, {"software": answers.apps, "extras": answers.extras}.get(key, databases)))
    question = QUESTIONS[key]
    value = getattr(answers, key + question.unit)
    yearly = " a year" if key.endswith("_growth") or key == "downtime" else ""
    if question.unit == "_gb":
        averaged = bool(yearly and value) and answers.horizon_s != YEAR_S
        return f"{round(value, 2 if value >= 1 else 6):.12g} GB{yearly}" + (" on average" if averaged else "")
    if question.unit == "_s":
        return question.usual if isinf(value) else months(value) if key == "horizon" else amount(value) + yearly
    if key == "growth":
        return f"{round((value - 1) * 100, 1):g} % a year" if value <= 2 else f"{value:.3g} times as much in a year"
    form = {"peak": str(answers.rush or "{:g} times") if answers.peak > 1 else "the same", "page_ms": "{:g} ms"}
    form |= {"budget": "{} a month", "existing": f"{{}} with {size}" if (size := answers.existing_size) else "{}"}
    return form.get(key, "{}").format(value) if value else question.usual


def load_answers(file: Path, named: Path | None = None) -> Answers | None:
    """Return the answers in ``named``, else those beside a cluster file, else None. Raises KnownError."""
    path = named or file.parent / ANSWERS_FILE
    if path == STDIN or path.exists():
        return read_answers(cluster_text(path), str(path))
    if named:
        raise UsageError(f"{named}: no such file")
    return None


def read_answers(text: str, file: str) -> Answers:
    """Return the answers in a YAML text; ``file`` is its name in problems. Raises SpecError."""
    root, malformed = yamltext.read(text, file)
    if malformed or root is None or not isinstance(root.value, dict) or not root.value:
        raise SpecError(malformed or [Located(file, 1, 1, "this file contains no answers", "write software: PHP")])
    given = {}
    wrong: list[Located] = []
    # The databases must fit the applications, so they are read last.
    for key, entry in sorted(root.value.items(), key=lambda each: each[0] == "database"):
        try:
            given[key] = checked(key, _as_written(entry.node))
            if key == "database" and not wrong:
                understood(given)
        except WordError as error:
            wrong.append(Located(file, entry.at.line, entry.at.column, f"{key[:60]}: {error}", error.hint))
    if wrong:
        raise SpecError(wrong)
    return understood(given)


def _as_written(node: yamltext.Node) -> str:
    """Return a value as it was typed: to YAML, 40.000 is forty."""
    if isinstance(node.value, dict):
        raise WordError("must be an answer or a list, not a mapping")
    if isinstance(node.value, tuple):
        return ", ".join(map(_as_written, node.value)) or "none"
    return "" if node.value is None else getattr(node.value, "written", str(node.value))


def answers_text(answers: Answers) -> str:
    """Return the file that keeps answers in the words in which they were given, each below its question."""
    lines = ["# Your answers to `holdfast init`. Change them and run it again. `holdfast describe` reads them, too."]
    for key, question in QUESTIONS.items():
        offered = ", ".join(map(str, question.menu)) or question.examples or "any text"
        lines += ["", *(f"# {each}" for each in wrap(f"{question.text} ({offered})", 114))]
        text = answers.given.get(key, "")
        needs_quotes = not re.fullmatch(r"(?i)(?!true|false|null)\w[^:#]*", text)
        written = json.dumps(text, ensure_ascii=False) if needs_quotes else text
        lines.append(f"{key}: {written if text else f' # assumed: {in_words(answers, key)}'}")
    return "\n".join((*lines, ""))
