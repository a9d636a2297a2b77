"""Log lines become templates that keep the error and lose the data."""

import pytest

from holdfast.core.contract.hooks.log_templates import Severity, extract_message, group_lines, mask_values

TRACEBACK = """Traceback (most recent call last):
  File "/srv/shop/errors.py", line 12, in total
    raise_on_error(line["price"])
    ~~~~~~~~~~~~~~^^^^^^^^^^^^^^^
KeyError: 'price'"""


@pytest.mark.parametrize("entries", [[TRACEBACK], TRACEBACK.splitlines()])
def test_a_traceback_is_represented_by_its_exception(entries: list[str]) -> None:
    (template,) = group_lines((1.0, "app", 6, entry) for entry in entries)
    assert (template.message, template.severity) == ("KeyError: 'price'", Severity.ERROR)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("Duplicate entry 'anna' for key 'name'", "Duplicate entry '*' for key 'name'"),
        ('ERROR:  relation "orders" does not exist', 'ERROR: relation "orders" does not exist'),
        ("(1205, 'Lock wait timeout exceeded')", "(1205, 'Lock wait timeout exceeded')"),
        ("no mail for anna@example.org from 93.184.216.34", "no mail for *@* from *"),
        ("card 4111 1111 1111 1111 refused, password=hunter2", "card * refused, password=*"),
        ("https://me:secret@pay.example/v1?key=abc failed", "https://*pay.example/v1?* failed"),
        ("no answer from postgres://me:mark/e@r@db:5432/shop", "no answer from postgres://*db:5432/shop"),
        ("no answer from redis://:mark/'er@cache", "no answer from redis://*cache"),
        ("cannot send https://h.example/a/MarkerMarkerMarkerX/b: 500", "cannot send https://h.example/a/*: 500"),
        ("no route for '/user/reset-password/marker'", "no route for '/user/*'"),
        ("error in /src/OrderHistoryController.php:15", "error in /src/OrderHistoryController.php:15"),
        ("https://thelongestnameofashop.example/a", "https://thelongestnameofashop.example/a"),
        ("\x1b[31mcannot reach 93.184.216.34:443\x1b]0;title\x07", "cannot reach 93.184.216.34:443"),
        ('{"level":"error","msg":"no stock","customer":"Anna"}', "error: no stock"),
        (
            "AH01071: Got error 'PHP message: PHP Fatal error:  Uncaught Error: no order in /opt/holdfast/app/"
            "releases/32b7d789695a/a.php:15\\nStack trace:\\n#0 pay('Anna')', client 10.101.0.1:0",
            "PHP Fatal error: Uncaught Error: no order in a.php:15",
        ),
        ("[71] app@app DETAIL:  Failing row contains (1, Anna).", ""),
        ("duplicate key DETAIL: Key (mail)=(anna)", "duplicate key"),
        ("error: call GET /v1/charges 503", "error: call GET /v1/charges 503"),
        ("Duplicate (Connection: mysql, SQL: insert into users values (Anna))", "Duplicate (Connection: mysql,"),
        ("refused, Authorization: Token abc", "refused, Authorization:*"),
        ("user name 'Anna' from 2a02:8108::1 or 93.184.216.34:51234", "user name '*' from * or *:51234"),
        ("[71] app@app 10.0.0.1 STATEMENT:", ""),
        ("[71] replicator@[unknown] 10.0.0.1 STATEMENT:  START_REPLICATION 0/3000000", ""),
        ("10.0.0.1 POST /upload.php 500 0 bytes 12 ms", ""),
    ],
)
def test_a_message_is_masked(line: str, expected: str) -> None:
    assert mask_values(extract_message(line)) == expected


def test_lines_that_differ_in_their_values_are_counted_together() -> None:
    lines = [(float(number), "app", 6, f"order {number} of '{'x' * number}' failed") for number in range(1, 6)]
    (template,) = group_lines(lines)
    assert template.times_s == [5, 4, 3, 2, 1]
