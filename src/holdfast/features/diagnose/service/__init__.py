"""The collectors of a diagnosis that run on servers."""
