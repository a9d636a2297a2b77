"""Connections to the servers: SSH, and clients for HTTP, SQL and the cache."""
