"""A program for servers: how the members of a host are, as metrics."""
