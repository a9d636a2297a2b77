"""``holdfast app purge``: remove pages from the cache of the edge."""
