"""``holdfast show``: configuration, console, history, schema and topology."""
