"""The announcer's program, which runs on edge hosts and directs visitors' traffic to them."""
