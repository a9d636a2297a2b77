"""``holdfast runbook``: what to do about a symptom, an alert or a warning."""
