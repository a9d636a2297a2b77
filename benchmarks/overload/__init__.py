"""What visitors get from a site that has too many of them: `python -m benchmarks.overload`."""
