"""Clients for HTTP, SQL and caches that run on the operator's computer."""
