"""The parts of the preflight that run on new servers."""
