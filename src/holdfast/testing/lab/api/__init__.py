"""Simulated provider APIs and metadata services, with latency, rate limits and occasional errors."""
