"""``holdfast check drift``: what was changed on the servers by hand."""
