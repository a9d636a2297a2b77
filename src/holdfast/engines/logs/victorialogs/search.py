"""Build log search queries and parse their results."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.logs import LEVELS, LogLine, LogQuery, LogSearch
from holdfast.core.contract.probes import parse_json_object
from holdfast.engines.logs.victorialogs.build import FOLDER, PORT

LEAST_SEVERE_LEVEL = len(LEVELS) - 1
# The bounds of a time range whose start or end is not given.
UNIX_EPOCH, FAR_FUTURE = datetime.fromtimestamp(0, UTC), datetime(2200, 1, 1, tzinfo=UTC)


def log_search(context: Context) -> LogSearch:
    """Return the search command and result parser for this host's log server."""
    argv = ("curl", "--config", f"{FOLDER}/curl", f"https://{context.host.name}:{PORT}/select/logsql/query")

    def search(query: LogQuery) -> tuple[str, ...]:
        return (*argv, "--data", f"limit={query.limit}", "--data-urlencode", f"query={to_logsql(query)}")

    return LogSearch(search, read_lines)


def to_logsql(query: LogQuery) -> str:
    """Translate a query into LogsQL."""
    return " ".join(_conditions(query)) or "*"


def _conditions(query: LogQuery) -> Iterator[str]:
    if query.since or query.until:
        yield f"_time:[{_format_time(query.since or UNIX_EPOCH)}, {_format_time(query.until or FAR_FUTURE)}]"
    for name, values in (("host", query.hosts), ("unit", query.units)):
        if values:
            # A filter such as {host=~"a|b"}. A unit NAME@*.service stands for all instances.
            pattern = json.dumps("|".join(map(re.escape, values)).replace(r"@\*", "@.*"))
            yield f"{{{name}=~{pattern}}}"
    if query.level < LEAST_SEVERE_LEVEL:
        yield f"level:<={query.level}"
    if query.pattern:
        # Most lines are requests, and a regular expression has to read each line.
        yield f"-file:=http _msg:~{json.dumps(query.pattern)}"
    for word in query.words:
        # Match the common capitalisations through the index. A case-insensitive search would read every line.
        spellings = list(dict.fromkeys((word, word.capitalize(), word.upper()))) if word.islower() else [word]
        alternatives = " or ".join(json.dumps(spelling, ensure_ascii=False) for spelling in spellings)
        yield f"({alternatives})"


def _format_time(moment: datetime) -> str:
    return f"{moment.astimezone(UTC):%FT%T.%fZ}"


def read_lines(text: str) -> tuple[LogLine, ...]:
    """Parse a search result. Raises ValueError if it is malformed."""
    # Not splitlines(): messages may contain other characters that Python treats as line breaks.
    return tuple(_parse_line(line) for line in text.split("\n") if line)


def _parse_line(text: str) -> LogLine:
    record = parse_json_object(text)
    if "_time" not in record:
        raise ValueError(text)
    return LogLine(
        datetime.fromisoformat(record["_time"]),
        record.get("host", ""),
        # The journal records no unit for a process that had already exited when its line was read.
        record.get("unit") or record.get("program", ""),
        int(record.get("level", LEAST_SEVERE_LEVEL)),
        record.get("_msg", ""),
    )
