"""The SQL that a drill's test clients send to MariaDB."""

from holdfast.core.contract.sql import SqlDialect

DIALECT = SqlDialect(
    driver="aiomysql",
    # These timeouts on the server keep a disconnected client from holding its locks for long.
    settings=(
        ("max_statement_time", "20"),
        ("innodb_lock_wait_timeout", "5"),
        ("idle_transaction_timeout", "10"),
        # Suppress the warning about dropping a table that does not exist.
        ("sql_notes", "0"),
        # Raise the length limit, because the query `keys` below returns all keys of a table as one string.
        ("group_concat_max_len", "1073741824"),
    ),
    create=(),
    drop=tuple(f"DROP TABLE IF EXISTS {table}" for table in ("ledger", "register", "account")),
    position="""
    SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'WSREP_LAST_COMMITTED'
""",
    has_replayed="""
    SELECT CAST(VARIABLE_VALUE AS INTEGER) >= CAST(%s AS INTEGER) FROM information_schema.GLOBAL_STATUS
    WHERE VARIABLE_NAME = 'WSREP_LAST_COMMITTED'
""",
    # Returns the leader's election number, which is NULL for Galera, and the address of the member that wrote.
    insert="INSERT INTO ledger VALUES (%s, %s, %s) RETURNING NULL, @@wsrep_node_address",
    keys="""
    SELECT coalesce(group_concat(concat_ws('/', run, session, seq) SEPARATOR ' '), ''), @@wsrep_node_address
    FROM ledger
""",
    # MariaDB has no UPDATE … RETURNING. The new version is therefore passed to LAST_INSERT_ID, whose value the
    # server includes in its response.
    compare_and_set="UPDATE register SET v = %s, ver = LAST_INSERT_ID(ver + 1) WHERE k = %s AND v = %s",
    begin_read="START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
    balances="SELECT balance, @@wsrep_node_address FROM account ORDER BY id",
    row_key=", id BIGINT AUTO_INCREMENT INVISIBLE PRIMARY KEY",
)
