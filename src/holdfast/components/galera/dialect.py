"""How the clients of drills speak to MariaDB."""

from holdfast.model.sql import SqlDialect

DIALECT = SqlDialect(
    driver="aiomysql",
    # On the server's side, should a client be cut off: nobody waits for its locks much longer.
    settings=(
        ("max_statement_time", "20"),
        ("innodb_lock_wait_timeout", "5"),
        ("idle_transaction_timeout", "10"),
        # A table to be dropped that is not there is nothing to warn of.
        ("sql_notes", "0"),
        # All keys are read as one text.
        ("group_concat_max_len", "1073741824"),
    ),
    create=(),
    drop=tuple(f"DROP TABLE IF EXISTS {table}" for table in ("ledger", "register", "account")),
    position="""
    SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'WSREP_LAST_COMMITTED'
""",
    replayed="""
    SELECT CAST(VARIABLE_VALUE AS INTEGER) >= CAST(%s AS INTEGER) FROM information_schema.GLOBAL_STATUS
    WHERE VARIABLE_NAME = 'WSREP_LAST_COMMITTED'
""",
    # Every member may write, so no number of a leadership says more than its address.
    insert="INSERT INTO ledger VALUES (%s, %s, %s) RETURNING NULL, @@wsrep_node_address",
    keys="""
    SELECT coalesce(group_concat(concat_ws('/', run, session, seq) SEPARATOR ' '), ''), @@wsrep_node_address
    FROM ledger
""",
    # The number that is put by LAST_INSERT_ID comes with the answer.
    compare_and_set="UPDATE register SET v = %s, ver = LAST_INSERT_ID(ver + 1) WHERE k = %s AND v = %s",
    begin_read="START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
    balances="SELECT balance, @@wsrep_node_address FROM account ORDER BY id",
    row_key=", id BIGINT AUTO_INCREMENT INVISIBLE PRIMARY KEY",
)
