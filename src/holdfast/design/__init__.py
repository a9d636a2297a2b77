"""Compute a cluster's desired state (its *design*) from the cluster file. The result depends only on the input."""
