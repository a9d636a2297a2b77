"""`logs --level` finds errors that were logged without a level, with their stack traces. The search is imitated."""

import asyncio
import re
from datetime import UTC, datetime, timedelta

import pytest

from holdfast.core.contract.hooks.logs import LEVELS, LogLine, LogQuery
from holdfast.features.logs import steps

START = datetime(2027, 1, 1, tzinfo=UTC)
ERRORS = {
    "python": (
        "Traceback (most recent call last):",
        '  File "/app/views.py", line 3, in order',
        "    return Order.objects.get()",
        "           ^^^^^^^^^^^^^^^^^^^",
        "shop.models.Order.DoesNotExist: Order matching query does not exist.",
        "During handling of the above exception, another exception occurred:",
        "Traceback (most recent call last):",
        '  File "/app/views.py", line 5, in order',
        "KeyError: 'id'",
    ),
    "node": ("TypeError: Cannot read properties of undefined", "    at order (/app/index.js:3:9)"),
    "ruby": ("[1f2e] NoMethodError (undefined method 'id' for nil):", "[1f2e] app/models/order.rb:3:in 'total'"),
    "java": ("java.lang.IllegalStateException: no", "\tat shop.Order.get(Order.java:3)", "Caused by: shop.Gone"),
    "go": ("panic: runtime error", "goroutine 1 [running]:", "main.order(0x1)", "\t/app/main.go:3 +0x1d"),
    "php": ("AH01071: Got error 'PHP message: PHP Fatal error:  Uncaught Error: no", "Stack trace:", "#0 {main}"),
    "postgres": (
        "[812] app@app 10.0.0.1 ERROR:  deadlock detected",
        "[812] app@app 10.0.0.1 DETAIL:  Process 812 waits",
    ),
    "json": ('{"level":"error","msg":"no order"}',),
}
WARNING = "WARNING: the disk is slow"
ORDINARY = ("INFO: GET /errors/7 200", "0 errors were found", "  Rendered order.html", "Started GET /")


def search(monkeypatch, trace, **query):
    texts = [(0, ORDINARY[2]), (1, WARNING), (5, ORDINARY[0]), *((5, text) for text in trace), (5, ORDINARY[3])]
    lines = [LogLine(START + timedelta(seconds=at_s), "a", "app.service", 6, text) for at_s, text in texts]
    lines += [LogLine(START + timedelta(seconds=5), "b", "app.service", 6, text) for text in ORDINARY]

    async def search_lines(_design, _fleet, query, _on_event):
        matches = (line for line in lines if line.level <= query.level and re.search(query.pattern, line.text))
        return tuple(line for line in matches if all(word in line.text for word in query.words))[-query.limit :]

    monkeypatch.setattr(steps, "search_lines", search_lines)
    return asyncio.run(steps.search(None, None, LogQuery(**query), None))


@pytest.mark.parametrize("kind", ERRORS)
def test_an_error_is_shown_whole_and_alone(monkeypatch, kind):
    lines = search(monkeypatch, ERRORS[kind], level=LEVELS.index("error"))
    assert tuple(line.text for line in lines) == ERRORS[kind]
    assert LEVELS[lines[0].level] == "error"


def test_neither_a_limit_nor_a_word_cuts_a_traceback(monkeypatch):
    for query in ({"limit": 1}, {"words": ("KeyError",)}):
        assert len(search(monkeypatch, ERRORS["python"], level=LEVELS.index("error"), **query)) == 9


def test_warnings_include_errors(monkeypatch):
    lines = search(monkeypatch, ERRORS["node"], level=LEVELS.index("warning"))
    assert [line.text for line in lines] == [WARNING, *ERRORS["node"]]
