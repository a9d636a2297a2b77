"""pgbackrest-tool, the program that makes, tests and restores backups on a server."""
