"""Programs that run on the host of a staging copy."""
