"""Programs for developers: those that `make` calls, and the soak test."""
