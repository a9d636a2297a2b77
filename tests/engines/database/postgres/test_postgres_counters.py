"""Sequences on a scripted server; see `tests/engines/database/test_real_counters.py`."""

from holdfast.engines.database.postgres.service.counters import advance_all


def test_where_clients_can_connect_no_sequence_is_read_by_a_name_that_a_table_could_take() -> None:
    scripts: list[str] = []

    def run_sql(database: str, script: str) -> str:
        scripts.append(script)
        return "app" if database == "postgres" else ""

    advance_all(run_sql, {})
    assert "pg_sequence_last_value" in scripts[-1]
    assert "FROM %s" not in scripts[-1]
