"""The functions that open a database session, keyed by the ``driver`` field of an engine's SQL dialect."""

from holdfast.clients import mysql, sql

OPENERS = {"psycopg": sql.open_session, "aiomysql": mysql.open_session}
