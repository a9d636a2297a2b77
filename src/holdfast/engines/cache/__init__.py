"""The layer ``cache``."""
