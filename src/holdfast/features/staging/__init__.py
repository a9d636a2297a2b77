"""``holdfast staging``: a copy of an application with its real data."""
