"""Measure how many visitors a cluster can serve, also with one host down, and find the bottleneck."""
