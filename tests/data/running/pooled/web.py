"""Reads a table with SELECT * through one kept connection, and never retries."""

import os

import asyncpg

connections = []


async def app(scope, _receive, send):
    if scope["path"] == "/products":
        if not connections:
            connections.append(await asyncpg.connect(os.environ["DATABASE_URL"]))
        await connections[0].fetchrow("SELECT * FROM products WHERE id = $1", 1)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"ok"})
