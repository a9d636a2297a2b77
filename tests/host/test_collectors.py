"""The shared collectors, against real sockets and files."""

import socket
import time
from datetime import datetime
from pathlib import Path

import pytest

from holdfast.core.contract.probes import host_state, http_request
from tests.support.probing import collect, http_response, make_certificate, serve


def test_a_request_has_its_headers_and_gets_the_final_response() -> None:
    hints = "HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n"
    final = "HTTP/1.1 302 Found\r\nLocation: /b\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"
    with serve(hints + final) as (port, requests):
        answer = collect(http_request(f"http://127.0.0.1:{port}/a;b?c=[1]", headers={"Host": "shop"}))
    assert requests[0].startswith("GET /a;b?c=[1] HTTP/1.1\r\nHost: shop\r\n")
    assert (answer["status"], answer["headers"]["location"], answer["body"]) == (302, "/b", "ok")


@pytest.mark.parametrize("response", ["", "nonsense\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\ncut"])
def test_an_incomplete_response_is_an_error(response: str) -> None:
    with serve(response) as (port, _):
        assert list(collect(http_request(f"http://127.0.0.1:{port}/"))) == ["error"]


@pytest.mark.slow
def test_a_missing_server_is_an_error_and_a_silent_one_times_out(tmp_path: Path) -> None:
    assert collect(http_request("http://127.0.0.1:1/")) == {"error": "nothing listens on port 1"}
    request = http_request("http://localhost/", address=str(tmp_path / "s"))
    assert collect(request) == {"error": f"nothing listens on {tmp_path}/s"}
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX):
        assert collect(request, 0.2) == {"exit_code": 124}


@pytest.mark.parametrize("days", [90, 36500])
@pytest.mark.slow
def test_tls_verifies_both_sides_and_reports_the_validity(tmp_path: Path, days: int) -> None:
    own, other = tmp_path / "own", tmp_path / "other"
    make_certificate(own, days)
    make_certificate(other)
    attempts = ((f"{own}.crt", own), (None, own), (f"{other}.crt", own), (f"{own}.crt", ""))
    with serve(*[http_response("hello")] * len(attempts), identity=own) as (port, _):
        verified, unverified, stranger, anonymous = (
            collect(http_request(f"https://127.0.0.1:{port}/", ca_file=ca_file, identity=str(identity)))
            for ca_file, identity in attempts
        )
    begin, end = map(datetime.fromisoformat, verified["validity"])
    assert (verified["body"], (end - begin).days, unverified) == ("hello", days, verified)
    assert abs(begin.timestamp() - time.time()) < 600
    assert "certificate verify failed" in stranger["error"]
    assert "certificate required" in anonymous["error"]


def test_state_files_may_be_missing_but_no_link_of_a_service_is_followed(tmp_path: Path) -> None:
    (tmp_path / ".state").write_text('{"a": 1}\n')
    paths = {"there": f"{tmp_path}/.state", "missing": f"{tmp_path}/missing"}
    answer = collect(host_state(documents=paths, texts={"text": paths["missing"]}, listings={"all": f"{tmp_path}/*"}))
    assert (answer["there"], answer["missing"], answer["text"]) == ({"a": 1}, {}, None)
    assert list(answer["all"]) == [paths["there"]]
    tmp_path.chmod(0o777)
    (tmp_path / "missing").symlink_to(".state")
    assert "is a link" in collect(host_state(documents=paths))["error"]
