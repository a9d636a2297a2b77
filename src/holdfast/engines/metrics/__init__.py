"""The layer ``metrics``: Prometheus, alerting and the web console."""
