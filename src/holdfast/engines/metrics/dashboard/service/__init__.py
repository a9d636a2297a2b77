"""Serves the page that shows the cluster's health: members, alerts, charts, log lines and forecasts."""
