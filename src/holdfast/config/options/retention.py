"""Retention: how far back point-in-time recovery reaches. The same setting applies to all databases and to files.

`engines/backup/pgbackrest/service/backups.py` expires PostgreSQL's backups and WAL. The backups of files and of other
databases are expired by `engines/backup/restic/service/retention.py`.
"""

DEFAULT_RETENTION = "14d"


def retention_days(keep: str) -> int:
    """Convert a backup layer's option ``keep``, such as ``14d``, to a number of days."""
    return int(keep.removesuffix("d"))
