"""The errors and warnings of a cluster file that belong to no single engine."""
