"""The layer ``backup``: the engines that take backups, and their common schedule."""
