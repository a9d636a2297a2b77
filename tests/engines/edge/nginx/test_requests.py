"""From an access log to single requests."""

import json
from pathlib import Path

import pytest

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


def test_refusals_crowd_out_no_answer_and_a_wait_is_not_the_applications_time(tmp_path):
    failure = line(status="500", server_status="500", seconds="2.1", server_seconds="2.1", waited_ms="2000")
    (tmp_path / "log").write_text(failure + line(status="503", server="", mode="busy") * 3000)
    (request,) = read(tmp_path / "log")[0]
    assert (request.status, round(request.duration_s, 3)) == (500, 0.1)
    assert collect(str(tmp_path / "log"), {}, "app", ())["turned_away"] == [(100, 3000)]


@pytest.mark.parametrize(
    ("agent", "name"),
    [
        (
            "Mozilla/5.0 (Linux; Android 6.0.1) Chrome/120.0 (compatible; Googlebot/2.1; +http://g.example)",
            "Googlebot",
        ),
        ("Mozilla/5.0 (Macintosh) Version/17.4 Safari/605.1.15 (Applebot/0.1; +http://a.example)", "Applebot"),
        ("meta-externalagent/1.1 (+https://m.example)", "meta-externalagent"),
        ("…", "unnamed"),
    ],
)
def test_a_declared_crawler_has_a_name(tmp_path, agent, name):
    (tmp_path / "log").write_text(line(agent=agent, crawler="1") + line(agent=agent))
    assert [request.crawler for request in read(tmp_path / "log")[0]] == [name, ""]
