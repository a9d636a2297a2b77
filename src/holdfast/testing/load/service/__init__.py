"""The helper that reads a server's load counters."""
