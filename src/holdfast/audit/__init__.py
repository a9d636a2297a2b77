"""Security audit of a running cluster, with evidence and a remedy for each finding."""
