"""Programs of the firewall that run on servers."""
