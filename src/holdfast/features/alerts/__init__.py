"""``holdfast alert``: list the firing alerts, and test their delivery."""
