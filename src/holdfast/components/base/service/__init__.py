"""Programs for servers: the reserve of a disk, the operators' keys, and moving damaged data aside."""
