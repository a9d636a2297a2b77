"""Changes to the wiki's models."""
