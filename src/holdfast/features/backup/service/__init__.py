"""The test, run on a server, of whether off-site backups can be destroyed."""
