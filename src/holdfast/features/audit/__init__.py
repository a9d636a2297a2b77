"""``holdfast check security``: vulnerabilities, open ports, logins and TLS."""
