"""Thresholds that several components judge by. One that only one component uses is in its `readings.py`."""

# Of its space: `holdfast status` warns from here on, and the alert DiskNearlyFull fires.
DISK_NEARLY_FULL_PERCENT = 90
# From here on the shared folder and the edge refuse uploads: they fill all disks at once, which databases need.
UPLOADS_REFUSED_PERCENT = 80
# From here on a repository refuses backups, and old access logs are deleted.
BACKUPS_REFUSED_PERCENT = 85
# Automatic renewal starts 30 days before expiry and retries daily, so by now it has failed five times.
CERTIFICATE_WARN_DAYS = 25


def connection_limit(max_connections: int) -> int:
    """Return how many of a database's connections one of several applications may hold: it leaves a fifth."""
    return max_connections * 4 // 5
