"""From ``cluster.yaml`` to a `Spec`: reading, defaults, the schema."""
