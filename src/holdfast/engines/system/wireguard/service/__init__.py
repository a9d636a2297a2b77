"""The program that maintains the tunnel on a server."""
