"""A program whose results depend on the state of its sessions: one holds a lock, and the other listens."""

import os

import psycopg

holder, listener = (psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) for _ in range(2))
holder.execute("SELECT pg_advisory_lock(%s)", (os.getpid(),))
listener.execute("LISTEN tickets")


def serve(environ, start_response):
    (has_lock_too,) = listener.execute("SELECT pg_try_advisory_lock(%s)", (os.getpid(),)).fetchone()
    holder.execute("NOTIFY tickets, 'printed'")
    heard = [message.payload for message in listener.notifies(timeout=1, stop_after=1)]
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [f"lock shared: {has_lock_too}, heard: {set(heard)}".encode()]
