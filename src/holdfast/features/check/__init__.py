"""``holdfast check``: report on a cluster file, its settings and the effects of failures."""
