"""Which refusals of a MariaDB member the making of accounts outlasts."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from holdfast.engines.database.mariadb.service import accounts
from holdfast.engines.database.mariadb.service.facts import GaleraFacts
from holdfast.engines.database.mariadb.service.session import Session, SqlError

DONOR, LOCK_WAIT_TIMEOUT, DEADLOCK, SYNTAX = 1047, 1205, 1213, 1064


@pytest.mark.parametrize(
    ("codes", "made"),
    [([DONOR, LOCK_WAIT_TIMEOUT, DEADLOCK], True), ([SYNTAX], False), ([DEADLOCK] * accounts.ATTEMPTS, False)],
)
def test_transient_errors_are_tried_again(
    codes: list[int], made: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    left = list(codes)

    def provide(*_: object) -> None:
        if left:
            raise SqlError(left.pop(0), "refused")

    monkeypatch.setattr(accounts, "create_missing", provide)
    monkeypatch.setattr(accounts, "wait_for_server", lambda _: None)
    (wanted := tmp_path / "accounts.json").write_text("{}")
    facts = cast(GaleraFacts, SimpleNamespace(accounts_file=wanted))
    if made:
        accounts.main(facts, Session(), "apply")
    else:
        with pytest.raises(SqlError):
            accounts.main(facts, Session(), "apply")
    assert left == []
