"""``holdfast app move``: move a WordPress site into a cluster."""
