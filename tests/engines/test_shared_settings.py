"""What all database members share: never lost in a bad state, and put right though no member runs."""

import io
import json
import os
import time
import urllib.error
from email.message import Message
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from holdfast.host.errors import TimedOutError
from tests.support.databases import facts, script

GOOD, BAD = "", "pg_cron"


def config(libraries: str, **more: Any) -> dict[str, Any]:
    return {"ttl": 20, "postgresql": {"parameters": {"jit": "on", "shared_preload_libraries": libraries}}} | more


class Patroni:
    """A member whose PostgreSQL starts only with good settings; what the dcs has is ``config``."""

    url = "https://10.5.0.1:8008"

    def __init__(self, config: dict[str, Any], runs_with: str) -> None:
        self.config = config
        self.runs_with = runs_with

    def wanted(self) -> str:
        return str(self.config["postgresql"]["parameters"]["shared_preload_libraries"])

    def request(self, path: str, method: str = "GET", body: Any = None, timeout: float = 5) -> Any:
        if path == "/restart":
            self.runs_with = self.wanted()
            if self.runs_with == BAD:
                raise urllib.error.HTTPError(path, 503, "", Message(), io.BytesIO(b"restart failed"))
        elif method == "PUT":
            self.config = body
            # A server that is down is started again and again, with what the dcs has.
            self.runs_with = self.wanted() if self.runs_with == BAD else self.runs_with
        return {"/config": self.config, "/patroni": self.own()}.get(path, {"members": [self.own()]})

    def own(self) -> dict[str, Any]:
        state = "start failed" if self.runs_with == BAD else "running"
        return {"role": "leader", "state": state, "pending_restart": self.runs_with != self.wanted()}

    def try_get(self, path: str) -> Any:
        return self.request(path)


@pytest.fixture
def settings(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    monkeypatch.setattr(time, "sleep", lambda _: None)
    found = script("postgres", "dynamic_config")
    found["restart"].__globals__["read_start_errors"] = lambda *_: 'could not access file "pg_cron"'
    return found | {name: partial(found[name], facts()) for name in ("configure", "restart")}


def files(folder: Path, libraries: str) -> list[str]:
    rest = {"ttl": 20, "postgresql": {"parameters": {"jit": "on"}}}
    waiting = {"postgresql": {"parameters": {"shared_preload_libraries": libraries}}}
    for name, data in (("dynamic", rest), ("restart", waiting)):
        (folder / name).write_text(json.dumps(data))
    return [str(folder / "dynamic"), str(folder / "restart")]


def test_a_member_that_does_not_come_up_gives_all_the_former_configuration_back(
    settings: dict[str, Any], tmp_path: Path
) -> None:
    paths = files(tmp_path, BAD)
    api = Patroni(config(GOOD, pause=True), GOOD)
    settings["configure"](api, *paths)
    assert api.config == config(BAD, pause=True, former=config(GOOD))
    with pytest.raises(
        SystemExit, match=r"shared_preload_libraries = pg_cron, .* undone on all members: could not access file"
    ):
        settings["restart"](api, paths[1])
    assert api.config == config(GOOD, pause=True)
    assert api.own()["state"] == "running"


def test_a_restart_that_is_only_late_takes_nothing_back(settings: dict[str, Any], tmp_path: Path) -> None:
    paths = files(tmp_path, "pg_stat_statements")
    api = Patroni(config("pg_stat_statements", former=config(GOOD)), GOOD)

    def late(*_: Any) -> None:
        raise TimedOutError("timed out after 60 s")

    settings["restart"].func.__globals__["restart_in_order"] = late
    with pytest.raises(TimedOutError):
        settings["restart"](api, paths[1])
    assert "former" in api.config


def test_a_corrected_file_needs_no_member_that_runs(settings: dict[str, Any], tmp_path: Path) -> None:
    api = Patroni(config(BAD, former=config(GOOD)), BAD)
    settings["configure"](api, *files(tmp_path, GOOD))
    assert api.own() == {"role": "leader", "state": "running", "pending_restart": False}
    assert api.config == config(GOOD, former=config(GOOD)), "what nobody could run with is not gone back to"


def test_a_member_that_is_only_just_starting_is_waited_for(settings: dict[str, Any], tmp_path: Path) -> None:
    api = Patroni(config(GOOD), GOOD)
    answer, refused = api.request, iter(range(3))

    def ask(path: str, *more: Any) -> Any:
        if next(refused, None) is not None:
            raise urllib.error.URLError(ConnectionRefusedError(111, "Connection refused"))
        return answer(path, *more)

    api.request = ask  # type: ignore[method-assign, assignment]
    settings["configure"](api, *files(tmp_path, "pg_stat_statements"))
    assert api.wanted() == "pg_stat_statements"


def test_commits_do_not_wait_for_a_replica_that_is_still_being_cloned(settings):
    api = Patroni(config(GOOD), GOOD)
    assert not settings["can_require_replica"](api)
    api.own = lambda: {"role": "replica", "state": "streaming"}
    assert settings["can_require_replica"](api)
    assert settings["can_require_replica"](Patroni(config(BAD, synchronous_mode_strict=True), BAD))


def test_postgresqls_own_words_are_told_once(settings: dict[str, Any]) -> None:
    log = "[9] FATAL:  terminating connection due to administrator command\n[9] FATAL:  the database system is down\n"
    log += '[12] FATAL:  could not access file "x": No such file\n[13] LOG:  down\n' * 2 + "[14] HINT:  Use less.\n"
    assert settings["extract_fatal_errors"](log) == 'could not access file "x": No such file; Use less.'


def test_a_standby_site_puts_a_lower_limit_off_until_its_source_has_it(
    settings: dict[str, Any], tmp_path: Path
) -> None:
    class Held(Patroni):
        def own(self) -> dict[str, Any]:
            return {"role": "standby_leader", "state": "streaming", "pending_restart": True}

    with pytest.raises(SystemExit) as ended:
        settings["restart"](Held(config(GOOD, standby_cluster={}), GOOD), files(tmp_path, GOOD)[1])
    assert ended.value.code == os.EX_TEMPFAIL
