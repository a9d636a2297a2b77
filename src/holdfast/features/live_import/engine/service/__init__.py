"""The importer's programs, which run on servers."""
