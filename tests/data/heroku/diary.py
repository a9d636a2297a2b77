"""A program as it is written for Heroku: the web process queues an entry, and the worker saves it."""

import os
import sys

import psycopg
import redis

DATABASE_URL = os.environ["DATABASE_URL"]
if not DATABASE_URL.startswith("postgres://"):
    sys.exit("this is not Heroku's form of the URL")
QUEUE = redis.from_url(os.environ["REDIS_URL"])


def serve(environ, start_response):
    if entry := environ["QUERY_STRING"]:
        QUEUE.rpush("entries", entry)
    with psycopg.connect(DATABASE_URL) as connection:
        entries = [text for (text,) in connection.execute("SELECT text FROM entries ORDER BY id")]
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [" ".join((os.environ["TITLE"], *entries)).encode()]


if __name__ == "__main__":
    with psycopg.connect(DATABASE_URL, autocommit=True) as database:
        if sys.argv[1] == "migrate":
            database.execute("CREATE TABLE IF NOT EXISTS entries (id serial PRIMARY KEY, text text)")
        while sys.argv[1] == "work":
            if job := QUEUE.blpop("entries", timeout=1):
                database.execute("INSERT INTO entries (text) VALUES (%s)", (job[1].decode(),))
