"""``holdfast logs``: search and follow the logs of all hosts."""
