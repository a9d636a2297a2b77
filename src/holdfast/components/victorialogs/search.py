"""How lines are searched, and what an answer holds."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime

from holdfast.components.victorialogs.build import FOLDER, PORT
from holdfast.model.component import Context
from holdfast.model.logs import LEVELS, LogLine, LogQuery, LogSearch
from holdfast.model.probes import object_in

MILDEST = len(LEVELS) - 1


def log_search(context: Context) -> LogSearch:
    """Return how the server of this host is asked."""
    ask = ("curl", "--config", f"{FOLDER}/curl", f"https://{context.host.name}:{PORT}/select/logsql/query")

    def search(query: LogQuery) -> tuple[str, ...]:
        return (*ask, "--data", f"limit={query.most}", "--data-urlencode", f"query={condition(query)}")

    return LogSearch(search, read_lines)


def condition(query: LogQuery) -> str:
    """Return a query in LogsQL."""
    return " ".join(_conditions(query)) or "*"


def _conditions(query: LogQuery) -> Iterator[str]:
    if query.since or query.until:
        begin = _moment(query.since or datetime.fromtimestamp(0, UTC))
        yield f"_time:[{begin}, {_moment(query.until or datetime(2200, 1, 1, tzinfo=UTC))}]"
    for name, some in (("host", query.hosts), ("unit", query.units)):
        if some:
            yield f"{{{name}=~{json.dumps('|'.join(map(re.escape, some)))}}}"
    if query.level < MILDEST:
        yield f"level:<={query.level}"
    for word in query.words:
        # In any case of letters, by words that the index knows: a search without regard to case reads every line.
        forms = dict.fromkeys((word, *((word.capitalize(), word.upper()) if word.islower() else ())))
        yield f"({' or '.join(json.dumps(each, ensure_ascii=False) for each in forms)})"


def _moment(moment: datetime) -> str:
    return f"{moment.astimezone(UTC):%FT%T.%fZ}"


def read_lines(text: str) -> tuple[LogLine, ...]:
    """Read an answer. Raises ValueError when it is none."""
    # Texts may have other signs that end a line in Python's eyes.
    return tuple(_line(each) for each in text.split("\n") if each)


def _line(text: str) -> LogLine:
    found = object_in(text)
    if "_time" not in found:
        raise ValueError(text)
    return LogLine(
        datetime.fromisoformat(found["_time"]),
        found.get("host", ""),
        # Of a process that has ended by the time it is read, the journal knows no unit.
        found.get("unit") or found.get("program", ""),
        int(found.get("level", MILDEST)),
        found.get("_msg", ""),
    )
