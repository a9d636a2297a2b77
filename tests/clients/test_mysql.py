"""What errors of MySQL's protocol mean: refused, or unanswered."""

import pymysql  # type: ignore[import-untyped]
import pytest

from holdfast.clients.mysql import translate_error
from holdfast.testing.drills.clients.base import outcome_of
from holdfast.testing.drills.history import Outcome


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (pymysql.OperationalError(1213, "Deadlock found when trying to get lock"), Outcome.FAIL),
        (pymysql.OperationalError(1047, "WSREP has not yet prepared node for application use"), Outcome.FAIL),
        (pymysql.OperationalError(2013, "Lost connection to MySQL server during query"), Outcome.INDETERMINATE),
        (pymysql.OperationalError(1180, "Got error 5 during COMMIT"), Outcome.INDETERMINATE),
        (pymysql.InterfaceError("(0, 'Not connected')"), Outcome.INDETERMINATE),
        (ConnectionResetError(104, "Connection reset by peer"), Outcome.INDETERMINATE),
    ],
)
def test_a_write_has_failed_only_when_it_certainly_had_no_effect(error: Exception, outcome: Outcome) -> None:
    assert outcome_of(translate_error(error)) is outcome
