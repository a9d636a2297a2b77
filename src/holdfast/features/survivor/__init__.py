"""``holdfast restore --survivor``: continue from the only server that is left."""
