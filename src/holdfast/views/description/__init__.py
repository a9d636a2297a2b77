"""The design document of a cluster, for whoever pays for it, checks it or inherits it."""
