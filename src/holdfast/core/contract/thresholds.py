"""Thresholds that several components use. A threshold of a single component is in its `readings.py`."""

# At this disk usage or above, `holdfast status` warns and the alert DiskNearlyFull fires.
DISK_NEARLY_FULL_PERCENT = 90
# At this disk usage or above, the shared folder and the edge refuse uploads. Uploads are copied to every host, so
# they would fill all disks at once and stop the databases.
UPLOADS_REFUSED_PERCENT = 80
# At this disk usage or above, a repository refuses backups, and old access logs are deleted.
BACKUPS_REFUSED_PERCENT = 85
# A certificate that expires within this many days causes a warning. Automatic renewal starts 30 days before the
# expiry and is retried daily, so it has failed five times when the warning appears.
CERTIFICATE_WARN_DAYS = 25
# The timeout for work whose progress cannot be watched, such as waiting for a lock or for an SQL statement. At a rate
# of one terabyte a day, it suffices for seven terabytes. A command whose progress can be watched gets `DATA_STALL` of
# `host/activity.py` instead.
DATA_TIMEOUT_S = 7 * 24 * 3600.0
# The number of sessions that each database server keeps free for its own programs, backups and administrators.
RESERVED_SESSIONS = 10
# The lowest session limit that a host gets. A typical connection pool needs this many sessions.
MIN_SESSIONS = 10


def sessions_per_host(max_sessions: int, host_count: int) -> int:
    """Return the session limit of each host, so that together they stay within a database server's limit."""
    return max(MIN_SESSIONS, (max_sessions - RESERVED_SESSIONS) // host_count)


def connection_limit(max_connections: int) -> int:
    """Return the connection limit of each application if several share a database: 80 % of ``max_connections``."""
    return max_connections * 4 // 5
