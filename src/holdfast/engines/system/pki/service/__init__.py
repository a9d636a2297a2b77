"""The program by which a host renews its certificates."""
