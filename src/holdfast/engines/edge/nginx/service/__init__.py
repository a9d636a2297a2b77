"""Programs that run on the edge hosts."""
