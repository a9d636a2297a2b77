"""Convert the text of answers to `Answers` and back, and record which answers were assumed or not used."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle
from math import isinf
from pathlib import Path
from statistics import mean
from textwrap import wrap
from typing import Any

from holdfast.common.errors import UsageError
from holdfast.config import yamltext
from holdfast.config.errors import LocatedError, SpecError, did_you_mean
from holdfast.config.fields import FieldError
from holdfast.config.load import STDIN, cluster_text
from holdfast.config.sources.named_paths import refuse_stray_link
from holdfast.features.init.planning import software
from holdfast.features.init.planning.answers import Answers, App, Business, Extra, Hosting, Loss, SecondPlace, Storage
from holdfast.features.init.planning.choices import Pick, find_choices, parse_pick, parse_picks
from holdfast.features.init.planning.parsers import Multiple, Traffic, extract_hardware, parse_quantity
from holdfast.features.init.planning.questions import MULTIPLE_CHOICE_KEYS, QUESTIONS
from holdfast.features.init.planning.size import busy_requests_per_s
from holdfast.features.init.planning.units import (
    DAY_S,
    HOUR_S,
    MINUTE_S,
    NEGATION,
    YEAR_S,
    format_months,
    format_rough_duration,
    normalize_answer,
    parse_duration_s,
)
from holdfast.state.formats import migrate_answer

ANSWERS_FILE = "answers.yaml"
MAX_ANSWER_LENGTH = 400
_NOT_KNOWN = r"|\?+|(i |we )?(don'?t|do not) (know|care)|unknown|no idea|not sure|n/a"
_SMALL = "(very )?(tiny|small|little|low)|not much"
# Users often mention an extra service in their answer to another question, as in "Django with Redis". These are the
# questions whose answers are searched for such mentions, and the services that are recognized.
_KEYS_WITH_IMPLIED_EXTRAS = ("software", "database", "hosting", "notes")
_IMPLIED_EXTRAS_MENU = {extra: extra.description for extra in (Extra.QUEUE, Extra.CACHE, Extra.CDN)}
# The user may give the acceptable data loss as a duration. Each goal applies from this duration upwards.
_LOSS_THRESHOLDS_S = {Loss.DAY: DAY_S, Loss.HOUR: HOUR_S, Loss.SECONDS: 1, Loss.NONE: 0}
_AT_PEAK = r"\b((at|during|in|on) (the |our )?(peak|busiest)\b|(?<!off.)(?<!non.)(?<!no )peak$|^peak\b)"
# Text in brackets is a remark, and is not parsed.
_REMARK = r"\(([^()]*)\)"
# Emoji, and scripts such as Persian, need these invisible characters between their own.
_JOINERS = re.compile(r"(?<=[^\0-\x7f])[\u200c\u200d\U000e0020-\U000e007f]")


def validate_answer(key: str, text: str) -> str:
    """Validate an answer, and return the text to store for it; "" for "I don't know". Raises FieldError."""
    text = " ".join(text.split())
    if len(text) > MAX_ANSWER_LENGTH:
        raise FieldError(f"must be at most {MAX_ANSWER_LENGTH} printable characters")
    if hidden := next((char for char in _JOINERS.sub("", text) if not char.isprintable()), ""):
        raise FieldError(f"must have only printable characters, and U+{ord(hidden):04X} is none", "remove it")
    if key not in QUESTIONS:
        raise FieldError("no such question", did_you_mean(key, QUESTIONS))
    # A vague size, such as "small", counts as unknown too.
    unknown_pattern = f"{_NOT_KNOWN}|{_SMALL}" if key in ("traffic", "data", "uploads") else _NOT_KNOWN
    if re.fullmatch(unknown_pattern, normalize_answer(text)):
        return ""
    try:
        _parse_answer(key, text)
    except FieldError as error:
        hint = f"write for example {QUESTIONS[key].examples}. Put any remark in brackets"
        raise FieldError(str(error), error.hint or hint) from None
    # Replace menu numbers with names, because the numbers change when the menu does.
    names = {str(number): str(choice) for number, choice in enumerate(QUESTIONS[key].menu, start=1)}
    numbers = re.split("[, ]+", text)
    return ", ".join(names[number] for number in numbers) if names.keys() >= set(numbers) else text


def _parse_answer(key: str, text: str) -> tuple[Any, list[str]]:
    """Return the value of an answer, and the parts of its text that were not used."""
    if key == "existing":
        _hardware, text = extract_hardware(text)
    question = QUESTIONS[key]
    normalized = normalize_answer(re.sub(_REMARK, " ", text))
    remarks = re.findall(_REMARK, text)
    if question.read:
        value, rest = parse_quantity(question.read, normalized)
        return value, [rest, *remarks]
    if not question.menu:
        # The answer to "notes" does not affect the plan, so it is listed as unused.
        has_notes = key == "notes" and normalized not in ("no", "none", "nothing")
        return text, ([text] if has_notes else [])
    if key == "software" and not re.search("[0-9]", normalized) and not find_choices(normalized, question.menu)[0]:
        # The text outside the brackets names no known software, as in "Omeka (PHP)". Search inside them too.
        normalized, remarks = normalize_answer(re.sub("[()]", " ", text)), []
    value, leftovers = _parse_loss(normalized) if key == "loss" else _parse_menu_answer(key, normalized)
    return value, [*leftovers, *remarks]


def _parse_loss(normalized: str) -> tuple[Loss, list[str]]:
    """Parse a data loss goal, which may also be given as a duration, or as "no order may be lost"."""
    if re.match(r"0|[0-9.-]+ ?[a-z]|an? ", normalized):
        lost_s, rest = parse_quantity(parse_duration_s, normalized.replace("'s ", " of "))
        return next(loss for loss, least_s in _LOSS_THRESHOLDS_S.items() if lost_s >= least_s), [rest]
    return _parse_menu_answer("loss", re.sub(r"^no (lost \w+|\w+ ((may|must|can) be )?lost)$", Loss.NONE, normalized))


def _parse_menu_answer(key: str, normalized: str) -> tuple[Any, list[str]]:
    """Return the choice (a list of picks for a multiple-choice question), and the unused text."""
    if key in ("software", "database") and _implied_extras(normalized):
        # Remove the extra services from the answer. `find_choices` leaves "…" in the place of each.
        _extras, rest = find_choices(normalized, _IMPLIED_EXTRAS_MENU)
        normalized = rest.replace("…", "") or normalized
    menu = QUESTIONS[key].menu
    fallback = {"business": Business.OTHER, "extras": Extra.OTHER}.get(key)
    is_multiple_choice = key in MULTIPLE_CHOICE_KEYS
    picks = (
        parse_picks(normalized, menu, fallback) if is_multiple_choice else [parse_pick(normalized, menu, fallback)]
    )
    leftovers = []
    for pick in picks:
        is_count_unused = pick.quantity != 1 and key not in ("software", "staff")
        leftovers.append(f"{pick.quantity} {pick.rest}".strip() if is_count_unused else pick.rest)
    leftovers += [pick.name for pick in picks if pick.choice is Extra.OTHER]
    return (picks if is_multiple_choice else picks[0].choice), leftovers


def _implied_extras(text: str) -> list[Extra]:
    """Return the extra services that an answer mentions; none if the answer contains a negation."""
    if re.search(NEGATION, text):
        return []
    extras, _rest = find_choices(re.sub(_REMARK, "", text), _IMPLIED_EXTRAS_MENU)
    return list(extras)


def interpret_answers(texts: Mapping[str, str]) -> Answers:
    """Interpret validated answers, assuming defaults for missing ones. Raises FieldError if they conflict."""
    texts = {key: texts[key] for key in QUESTIONS if texts.get(key)}
    existing_size, _rest = extract_hardware(texts.get("existing", ""))
    values: dict[str, Any] = {"peak_traffic": None, "existing_size": existing_size}
    unused: list[tuple[str, str]] = []
    for key, question in QUESTIONS.items():
        text = texts.get(key, question.default)
        if key == "peak" and not text and re.search(_AT_PEAK, texts.get("traffic", "").lower()):
            # The traffic was given "at peak", so no further peak is assumed, and those words count as used.
            text = "the same"
            unused = [(earlier_key, words) for earlier_key, words in unused if not re.match(_AT_PEAK, words)]
        value, leftovers = _parse_answer(key, text) if text else (_derive_default(key, values), [])
        if isinstance(value, Multiple):
            # Convert the growth factor to the average growth in GB per year.
            today_gb, years = values[key.replace("growth", "gb")], values["horizon_s"] / YEAR_S
            value = today_gb * (value**years - 1) / years
        if key == "peak" and isinstance(value, Traffic):
            values["peak_traffic"] = value
            usual_per_s = busy_requests_per_s(values["traffic"], values["business"])
            value = max(1.0, busy_requests_per_s(value, values["business"]) / usual_per_s)
        values[key + question.unit] = value
        unused += [(key, leftover) for leftover in leftovers if leftover.strip()]
    apps = tuple(_build_apps(values.pop("software"), values.pop("database")))
    implied_extras = [
        extra for key in _KEYS_WITH_IMPLIED_EXTRAS for extra in _implied_extras(texts.get(key, "").lower())
    ]
    # Text that names one of these extra services has been used after all.
    unused = [(key, text) for key, text in unused if set(implied_extras).isdisjoint(_implied_extras(text.lower()))]
    values["extras"] = tuple(dict.fromkeys([pick.choice for pick in values["extras"]] + implied_extras))
    return _mark_unused_answers(Answers(**values, apps=apps, texts=texts, unused_parts=tuple(unused)))


def _mark_unused_answers(answers: Answers) -> Answers:
    """Mark each answer as unused if the other answers make it pointless or impossible."""
    apps, texts, unused = answers.apps, answers.texts, list(answers.unused_parts)
    if answers.peak_traffic and answers.peak == 1:
        unused.append(("peak", f"{answers.peak_traffic}, which is no more than the usual traffic"))
        answers = replace(answers, peak_traffic=None)
    if Extra.QUEUE in answers.extras and all(app.software.has_fixed_needs for app in apps):
        unused.append(("extras", "queue, which these applications do not need"))
    only_containers = all(app.software.sample == "container" for app in apps)
    if Extra.STAGING in answers.extras and (only_containers or answers.second_place is SecondPlace.STANDBY):
        unused.append(("extras", "staging, which does not work with two sites or containers: use a lab instead"))
        answers = replace(
            answers, extras=tuple(extra for extra in answers.extras if extra != Extra.STAGING) or (Extra.NONE,)
        )
    if not (answers.databases or answers.has_sqlite):
        unused += [(key, texts[key]) for key in ("data", "data_growth") if key in texts]
        answers = replace(answers, data_gb=0.0, data_growth_gb=0.0)
    return replace(answers, unused_parts=tuple(unused))


def _build_apps(app_picks: Sequence[Pick], database_picks: Sequence[Pick]) -> Iterator[App]:
    """Pair each application with its database.

    The answer about databases needs no entry for an application that supports only one database.
    """
    # "MySQL for Drupal" applies to Drupal regardless of its position in the list.
    app_positions = {normalize_answer(app.name): index for index, app in enumerate(app_picks)}
    positions = [
        next((position for app_name, position in app_positions.items() if app_name in database_pick.rest), index)
        for index, database_pick in enumerate(database_picks)
    ]
    databases = [
        database_pick.choice
        for _, database_pick in sorted(zip(positions, database_picks, strict=True), key=lambda pair: pair[0])
    ]
    configurable_apps = [app_pick.name for app_pick in app_picks if not app_pick.choice.has_fixed_needs]
    # If the user has also listed the database of an application that has no choice, drop that surplus entry.
    for kind in (app_pick.choice for app_pick in app_picks):
        if kind.has_fixed_needs and len(databases) > len(configurable_apps) and kind.database in databases:
            databases.remove(kind.database)
    if databases and not configurable_apps:
        raise FieldError(f"{app_picks[0].name} can only be planned with the database {app_picks[0].choice.database}")
    if len(set(databases)) > 1 and len(databases) != len(configurable_apps):
        raise FieldError(
            "each application needs exactly one database",
            f"name one database for all applications, or one for each of {', '.join(configurable_apps)}",
        )
    database_cycle = cycle(databases)
    for kind, name, count, _ in app_picks:
        yield App(name, count, kind, kind.database if kind.has_fixed_needs else next(database_cycle, kind.database))


def _derive_default(key: str, earlier_values: Mapping[str, Any]) -> Any:
    """Derive the default of a question from the answers before it.

    Data is assumed to grow by 25 % a year if traffic stays constant, and up to ten times as fast if traffic grows.
    """
    match key:
        case "peak":
            return 1.5 if earlier_values["business"] in (Business.SERVICE, Business.RECORDS) else 3.0
        case "data_growth" | "uploads_growth":
            return earlier_values[key.replace("growth", "gb")] * min(earlier_values["growth"], 10) / 4
        case "horizon":
            return YEAR_S * (3 if earlier_values["hosting"] is Hosting.OWN else 1)
        case "uploads":
            return 5.0 if any(app_pick.choice.database.engine for app_pick in earlier_values["software"]) else 0.0
        case "storage":
            only_containers = all(app_pick.choice is software.CONTAINER for app_pick in earlier_values["software"])
            return Storage.BUCKET if only_containers else Storage.FOLDERS
        case "outage":
            return DAY_S if earlier_values["servers"] == 1 else 5 * MINUTE_S
        case "loss":
            return (
                Loss.HOUR if earlier_values["outage_s"] > 4 * HOUR_S or earlier_values["servers"] == 1 else Loss.NONE
            )
        case "page_ms":
            # It is unknown how the traffic is split between the applications, so the slowest gets the most weight.
            times_ms = [app_pick.choice.page_ms for app_pick in earlier_values["software"]]
            return round(mean((max(times_ms), mean(times_ms))))
    return []


def is_relevant(answers: Answers, key: str) -> bool:
    """Return whether a question affects the plan, given the other answers."""
    return {
        "database": not all(app.software.has_fixed_needs for app in answers.apps),
        "trust": answers.mysql_app_count > 1,
        "data": bool(answers.databases) or answers.has_sqlite,
        "data_growth": bool(answers.databases) or answers.has_sqlite,
        "uploads_growth": answers.uploads_gb > 0,
        "storage": answers.uploads_gb > 0,
        "origin": bool(answers.databases),
        "loss": answers.has_data,
    }.get(key, True)


def assumptions(answers: Answers) -> list[tuple[str, str]]:
    """Return the relevant answers that were assumed rather than given, as (key, value)."""
    keys = (key for key in QUESTIONS if key not in (*answers.texts, "horizon", "servers", "name", "notes"))
    return [(key, format_answer(answers, key)) for key in keys if is_relevant(answers, key)]


def format_answer(answers: Answers, key: str) -> str:
    """Format a parsed or assumed answer as text that is itself a valid answer."""
    if key in MULTIPLE_CHOICE_KEYS:
        databases = tuple(app.database for app in answers.apps)
        choices_by_key = {"software": answers.apps, "database": databases, "extras": answers.extras}
        return ", ".join(map(str, choices_by_key[key]))
    question = QUESTIONS[key]
    value = getattr(answers, key + question.unit)
    yearly = " a year" if key.endswith("_growth") or key == "downtime" else ""
    if question.unit == "_gb":
        is_average = bool(yearly and value) and answers.horizon_s != YEAR_S
        size_gb = round(value, 2 if value >= 1 else 6)
        return f"{size_gb:.12g} GB{yearly}" + (" on average" if is_average else "")
    if question.unit == "_s":
        if isinf(value):
            return question.default
        return format_months(value) if key == "horizon" else format_rough_duration(value) + yearly
    if key == "growth":
        percent = round((value - 1) * 100, 1)
        return f"{percent:g} % a year" if value <= 2 else f"{round(value, 2):g} times as much in a year"
    if key == "peak":
        return str(answers.peak_traffic or f"{value:g} times") if value > 1 else "the same"
    if key == "existing" and value and answers.existing_size:
        return f"{value} with {answers.existing_size}"
    formats = {"page_ms": "{:g} ms", "budget": "{} a month"}
    return formats.get(key, "{}").format(value) if value else question.default


def load_answers(file: Path, explicit_path: Path | None = None) -> Answers | None:
    """Load the answers from ``explicit_path``, or by default from the answers file beside the cluster file ``file``.

    Return None if that default file does not exist. Raises KnownError.
    """
    if not explicit_path:
        refuse_stray_link(file.parent, ANSWERS_FILE)
    path = explicit_path or file.parent / ANSWERS_FILE
    if path == STDIN or path.exists():
        return read_answers(cluster_text(path), str(path))
    if explicit_path:
        raise UsageError(f"{explicit_path}: no such file")
    return None


def read_answers(text: str, file: str) -> Answers:
    """Parse answers from YAML; ``file`` is the file name shown in error messages. Raises SpecError."""
    root, syntax_errors = yamltext.read(text, file)
    if syntax_errors or root is None or not isinstance(root.value, dict) or not root.value:
        raise SpecError(
            syntax_errors or [LocatedError(file, 1, 1, "this file contains no answers", "write `software: PHP`")]
        )
    texts = {}
    errors: list[LocatedError] = []
    # The databases must fit the applications, so they are read last.
    for key, entry in sorted(root.value.items(), key=lambda item: item[0] == "database"):
        try:
            question, answer = migrate_answer(key, _as_written(entry.node), root.value)
            texts[question] = validate_answer(question, answer)
            if key == "database" and not errors:
                interpret_answers(texts)
        except FieldError as error:
            errors.append(entry.at.to_error(file, f"{key[:60]}: {error}", error.hint))
    if errors:
        raise SpecError(errors)
    return interpret_answers(texts)


def _as_written(node: yamltext.Node) -> str:
    """Return a value as it was typed. YAML would read 40.000 as forty, although it may mean forty thousand."""
    if isinstance(node.value, dict):
        raise FieldError("must be an answer or a list, not a mapping")
    if isinstance(node.value, tuple):
        return ", ".join(map(_as_written, node.value)) or "none"
    return "" if node.value is None else getattr(node.value, "written", str(node.value))


def format_answers_file(answers: Answers) -> str:
    """Return the text of the answers file: each answer in its original wording, below its question."""
    lines = [
        "# Your answers to `holdfast init`. After a change, run init again. `holdfast show design` reads them, too."
    ]
    for key, question in QUESTIONS.items():
        possible_answers = ", ".join(map(str, question.menu)) or question.examples or "any text"
        lines += ["", *(f"# {line}" for line in wrap(f"{question.text} ({possible_answers})", 114))]
        text = answers.texts.get(key, "")
        needs_quotes = not re.fullmatch(r"(?i)(?!true|false|null)\w[^:#]*", text)
        yaml_text = json.dumps(text, ensure_ascii=False) if needs_quotes else text
        lines.append(f"{key}: {yaml_text}" if text else f"{key}:  # assumed: {format_answer(answers, key)}")
    return "\n".join((*lines, ""))
