"""Programs that run on servers to reserve disk space, authorize the operators' keys and quarantine damaged data."""
