"""client.py DRIVER PORT: run the statements on stdin, each with one number, and print the first value of each answer.

A line is a JSON list of a statement, its number, and whether it gets an explicit transaction.
"""

import asyncio
import json
import os
import sys

import asyncpg
import pg8000.dbapi
import psycopg
import psycopg2

driver, port = sys.argv[1:]
LOGIN = {"host": "127.0.0.1", "port": int(port), "user": "app", "password": os.environ["DB_PASSWORD"]}

if driver == "asyncpg":
    loop = asyncio.new_event_loop()
    connection = loop.run_until_complete(asyncpg.connect(**LOGIN))

    def query(statement, *values):
        return loop.run_until_complete(connection.fetch(statement, *values))

else:
    # By default, psycopg prepares a statement only when it has run five times.
    options = {"prepare_threshold": 0} if driver == "psycopg" else {}
    connection = {"pg8000": pg8000.dbapi, "psycopg": psycopg, "psycopg2": psycopg2}[driver].connect(
        **LOGIN, **options
    )
    connection.autocommit = True

    def query(statement, *values):
        cursor = connection.cursor()
        cursor.execute(statement.replace("$1", "%s"), values)
        return cursor.fetchall() if cursor.description else []


for line in sys.stdin:
    statement, number, in_transaction = json.loads(line)
    try:
        if in_transaction:
            query("BEGIN")
        rows = query(statement, number)
        if in_transaction:
            query("COMMIT")
        print(rows[0][0] if rows else "none", flush=True)
    except Exception as error:
        print("error:", repr(error), flush=True)
