"""The program that keeps the tunnel on a server."""
