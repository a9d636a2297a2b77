"""The layer ``logs``: shipping and storing log lines."""
