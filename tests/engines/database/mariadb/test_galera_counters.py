"""Id counters on a scripted server; see `tests/engines/database/test_real_counters.py`."""

import pytest

from holdfast.engines.database.mariadb.service.counters import advance_all
from holdfast.engines.database.mariadb.service.session import SqlError
from holdfast.host.counters import MARGIN
from tests.support.galera import Scripted


class TwoSequences(Scripted):
    def rows(self, statement: str, timeout_s: float = 2.5) -> list[tuple[str, ...]]:
        self.query(statement)
        if "information_schema.TABLES" in statement:
            return [("app", name, "SEQUENCE", "") for name in ("damaged", "sound")]
        return [("81", "1", "1", str(2**62))] if "next_not_cached_value" in statement else []


def test_a_damaged_sequence_is_reported_and_does_not_keep_the_database_down(capsys):
    session = TwoSequences({"`damaged`": SqlError(1932, "it doesn't exist in engine")})
    advance_all(session, {})
    assert session.ran("ALTER") == [f"ALTER SEQUENCE `app`.`sound` NOCACHE RESTART WITH {81 + MARGIN}"]
    assert "ids may be given twice, because `app`.`damaged` cannot be read" in capsys.readouterr().out


def test_a_passing_error_skips_no_sequence():
    with pytest.raises(SqlError):
        advance_all(TwoSequences({"`damaged`": SqlError(1205, "Lock wait timeout exceeded")}), {})
