"""``holdfast join``: fetch a cluster's state to this computer."""
