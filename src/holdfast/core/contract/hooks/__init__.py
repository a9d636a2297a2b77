"""The types of an engine's optional hooks, such as backups, dumps, faults and alerts."""
