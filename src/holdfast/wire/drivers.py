"""The functions that open a database session, by the driver name in the SQL dialect."""

from holdfast.wire import mysql, sql

OPENERS = {"psycopg": sql.open_session, "aiomysql": mysql.open_session}
