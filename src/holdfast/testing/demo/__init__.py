"""``holdfast lab demo``: a power cut on a lab, and what customers saw of it."""
