"""Programs for servers."""
