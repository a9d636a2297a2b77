"""``holdfast remove``: take a cluster off its servers."""
