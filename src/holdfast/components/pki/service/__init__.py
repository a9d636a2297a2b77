"""Programs for servers: how a host renews its certificates."""
