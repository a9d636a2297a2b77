"""Thresholds that several components use. A threshold of a single component is in its `readings.py`."""

# From this disk usage on, `holdfast status` warns and the alert DiskNearlyFull fires.
DISK_NEARLY_FULL_PERCENT = 90
# From here on the shared folder and the edge refuse uploads, which would fill all disks at once and stop databases.
UPLOADS_REFUSED_PERCENT = 80
# From here on a repository refuses backups, and old access logs are deleted.
BACKUPS_REFUSED_PERCENT = 85
# Automatic renewal starts 30 days before expiry and retries daily, so by now it has failed five times.
CERTIFICATE_WARN_DAYS = 25


def connection_limit(max_connections: int) -> int:
    """Return the connection limit for one of several applications: four fifths of the database's maximum."""
    return max_connections * 4 // 5
