"""Add hosts to a running cluster, remove them, and move layers between them."""
