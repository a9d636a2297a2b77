"""``holdfast status``: the health of every member, its root causes, and recent traffic."""
