"""vip-watch, the program that runs keepalived's checks on edge hosts."""
