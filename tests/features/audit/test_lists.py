"""A list of vulnerabilities that cannot be had never counts as an empty one."""

import asyncio
import json
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.debian import STABLE
from holdfast.core.contract.probes import Output
from holdfast.core.contract.warnings import Code
from holdfast.features.audit import lists
from holdfast.features.audit.exposure import send_exposure
from holdfast.features.audit.lists import EXPLOITED_FILE, VulnerabilityLists
from holdfast.features.audit.tracker import read_vulnerabilities
from holdfast.features.patch.engine import readings
from tests.support.audit import ANSWER, NOW, TRACKER, packed

CATALOGUE = b'{"vulnerabilities": [{"cveID": "CVE-2026-3"}]}'


@pytest.mark.parametrize("refusal", [(403, b"Access Denied"), (200, b"<html>"), (200, b'{"vulnerabilities": []}')])
def test_a_refusal_replaces_no_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: tuple[int, bytes]
) -> None:
    answers = {"debian.org": (200, packed(TRACKER)), "cisa.gov": (200, CATALOGUE)}

    class Client:
        def __init__(self, url: str, **_options: object) -> None:
            self.status, self.body = next(answer for host, answer in answers.items() if url.endswith(host))

        async def ask(self, *_request: object, **_options: object) -> "Client":
            return self

        async def close(self) -> None:
            pass

    monkeypatch.setattr(lists, "HttpClient", Client)
    found = asyncio.run(lists.load_newest_lists(tmp_path / "cluster.yaml", STABLE, None))
    assert (found.exploited_names, found.errors) == ({"CVE-2026-3"}, {})
    answers["cisa.gov"] = refusal
    found = asyncio.run(lists.load_newest_lists(tmp_path / "cluster.yaml", STABLE, None))
    assert (found.exploited_names, set(found.errors)) == ({"CVE-2026-3"}, {EXPLOITED_FILE})


class Server:
    """It stores the report that it is sent."""

    def __init__(self) -> None:
        self.packages, self.stored = ANSWER["packages"], ""

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 0) -> Output:
        if argv[0] == "cat":
            return Output(0 if self.stored else 1, self.stored)
        if argv[-1] == "holes":
            self.stored = stdin.decode()
        return Output(0, json.dumps({"packages": self.packages, "kernel": ANSWER["kernel"]}))

    def exploited_after(self: Any, names: set[str], age_days: int | None, tracker: str = TRACKER) -> set[str]:
        dates = {STABLE.codename: NOW} | ({} if age_days is None else {EXPLOITED_FILE: NOW - timedelta(age_days)})
        known = VulnerabilityLists(read_vulnerabilities(packed(tracker)), frozenset(names), dates)
        asyncio.run(send_exposure(self, known))
        return {name for entry in json.loads(self.stored).values() for name in entry["exploited"]}


def test_a_missing_or_older_list_ends_no_alert() -> None:
    server, both = Server(), {"CVE-2026-1", "CVE-2026-3"}
    assert server.exploited_after(both, age_days=0) == both
    assert server.exploited_after(set(), age_days=None) == both
    assert server.exploited_after({"CVE-2020-1"}, 30, TRACKER.replace("hello,2", "other,2")) == both
    # An update mends one of them, and not the other.
    server.packages = [package | {"source_version": "3.5.5-1"} for package in server.packages]
    assert server.exploited_after(set(), age_days=None) == {"CVE-2026-3"}
    assert server.exploited_after({"CVE-2020-1"}, age_days=0) == set()


def test_the_trackers_real_flags_can_raise_every_warning_about_vulnerabilities() -> None:
    """`TRACKER` has no flag "R" (remotely exploitable), because Debian's tracker never sets it."""
    server = Server()
    server.exploited_after({"CVE-2026-1"}, age_days=0)
    answer = json.loads((Path(readings.__file__).parent / "samples/updates-patched.json").read_text())
    answer["open"]["holes"] = json.loads(server.stored)
    codes = {code for code in Code if code.name.startswith("VULNERABILITY_")}
    assert codes <= set(readings.read_patching(answer).warnings)
