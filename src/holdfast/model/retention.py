"""Retention: how far back point-in-time recovery reaches, the same for every database and for files.

pgBackRest expires backups and WAL by itself (``repo-retention-full`` in `pgbackrest.conf.j2`). Backups of files, and
of databases that make their own, expire by `components/restic/service/retention.py`.
"""

DEFAULT_RETENTION = "14d"


def retention_days(keep: str) -> int:
    """Return the option ``keep`` of a layer of backups as a number."""
    return int(keep.removesuffix("d"))
