"""The answers and prices that are kept beside a cluster file."""

import json
import re
from pathlib import Path
from textwrap import wrap

from holdfast.design import yamltext
from holdfast.design.errors import Located, SpecError
from holdfast.design.load import STDIN, cluster_text
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.prices import Prices, read_prices
from holdfast.design.planning.questions import QUESTIONS
from holdfast.design.planning.reading import checked, in_words, understood
from holdfast.model.errors import UsageError
from holdfast.model.fields import WordError

ANSWERS_FILE, PRICES_FILE = "answers.yaml", "prices.yaml"


def load_answers(file: Path, named: Path | None = None) -> Answers | None:
    """Return the answers in ``named``, else those beside a cluster file, else None. Raises KnownError."""
    path = named or file.parent / ANSWERS_FILE
    if path == STDIN or path.exists():
        return read_answers(cluster_text(path), str(path))
    if named:
        raise UsageError(f"{named}: no such file")
    return None


def load_prices(file: Path) -> Prices:
    """Return the prices beside a cluster file, else the usual ones. Raises SpecError."""
    path = file.parent / PRICES_FILE
    return read_prices(cluster_text(path), str(path)) if path.exists() else read_prices()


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
        written = (
            text if re.fullmatch(r"(?i)(?!true|false|null)\w[^:#]*", text) else json.dumps(text, ensure_ascii=False)
        )
        lines.append(f"{key}: {written if text else f' # assumed: {in_words(answers, key)}'}")
    return "\n".join((*lines, ""))
