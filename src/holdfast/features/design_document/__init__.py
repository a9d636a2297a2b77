"""``holdfast show design``: the design document."""
