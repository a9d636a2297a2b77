"""The options of ``cluster.yaml`` that belong to no single engine. An engine's own are in its ``spec.py``."""
