"""Thresholds that several components judge by. One that only one component uses is in its `readings.py`."""

# Of its space: `holdfast status` warns from here on, and the alert DiskNearlyFull fires.
DISK_NEARLY_FULL_PERCENT = 90
# From here on the shared folder refuses uploads. Its copies fill all disks at once, and the databases need the rest.
UPLOADS_REFUSED_PERCENT = 80
# From here on a repository refuses backups, and old access logs are deleted.
BACKUPS_REFUSED_PERCENT = 85
# Automatic renewal starts 30 days before expiry and retries daily, so by now it has failed five times.
CERTIFICATE_WARN_DAYS = 25
