"""What every host has: the operating system, firewall, internal certificates, WireGuard, hardware checks."""
