"""Programs that run on servers to start, stop, add and remove members."""
