"""The server-side program that exports the health of a host's members as metrics."""
