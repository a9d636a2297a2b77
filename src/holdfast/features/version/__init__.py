"""``holdfast show version``."""
