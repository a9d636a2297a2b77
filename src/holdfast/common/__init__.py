"""Small helpers that know nothing of clusters: errors, findings, text, quoting, progress."""
