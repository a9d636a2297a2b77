"""The programs that run on the old server."""
