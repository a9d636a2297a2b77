"""``holdfast app tunnel``: connect local programs to a database or cache."""
