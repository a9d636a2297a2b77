"""From an access log to single requests."""

import json
from pathlib import Path

from holdfast.core.contract.hooks.traffic import Request
from holdfast.engines.edge.nginx.service.requests import collect

FIELDS = {"at": "100.5", "client": "192.0.2.1", "method": "GET", "uri": "/", "status": "200", "seconds": "0.5"}
FIELDS |= {"server": "10.0.0.2:80", "server_status": "200", "server_seconds": "0.2", "host": "shop.test"}
FIELDS |= {"agent": "curl", "application": "app", "mode": ""}


def line(**fields: str) -> str:
    return json.dumps(FIELDS | fields, separators=(",", ":")) + "\n"


def read(log: Path, position=()):
    answer = collect(str(log), {"10.0.0.2": "b"}, "app", position)
    return [Request(*fields) for fields in answer["requests"]], answer["position"]


def test_each_line_is_read_once_also_across_a_rotation(tmp_path):
    log, rotated = tmp_path / "access.log", tmp_path / "access.log.1"
    rotated.write_text(line(uri="/1"))
    log.write_text(line(uri="/2") + line(uri="/3")[:40])
    first, position = read(log)
    log.write_text(line(uri="/2") + line(uri="/3"))
    second, position = read(log, position)
    log.rename(rotated)
    log.write_text(line(uri="/4") * 3)
    assert [each.path for each in first + second + read(log, position)[0]] == ["/1", "/2", "/3", "/4", "/4", "/4"]


def test_only_what_the_application_was_asked_counts(tmp_path):
    others = [
        line(application="wiki", agent='"application":"app"'),
        line(status="503", mode="maintenance"),
        line(status="507", server="", server_status=""),
        line(status="101"),
        line()[30:],
    ]
    second_try = line(server_status="200 : 200", server_seconds="0.1 : 0.3", anonymous="1")
    (tmp_path / "log").write_text("".join(others) + line() + second_try)
    request = (100.0, "GET", "shop.test", "/", 200)
    assert read(tmp_path / "log")[0] == [
        Request(*request, 0.2, ("192.0.2.1", "curl"), "b"),
        Request(*request, 0.3, ("192.0.2.1", "curl"), "b", is_anonymous=True, is_second_try=True),
    ]
