"""Programs that are shipped to servers unchanged."""
