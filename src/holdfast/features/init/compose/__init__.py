"""Translate a Compose file into the layers of a cluster file, by general rules: no application is known by name."""
