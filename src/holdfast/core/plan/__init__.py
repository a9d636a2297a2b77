"""``holdfast plan``: the difference between the design and the servers."""
