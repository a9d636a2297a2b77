"""``holdfast restore``: point-in-time recovery of databases, tables and files."""
