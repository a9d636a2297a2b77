"""``holdfast backup``: list, check, take and test backups. The engines are in `engines/backup/`."""
