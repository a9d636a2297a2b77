"""Inspect and change servers: observe them, converge them to the design, and record each run."""
