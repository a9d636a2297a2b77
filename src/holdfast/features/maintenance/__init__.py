"""``holdfast app maintenance``: the maintenance page."""
