"""The program that mirrors the shared folder of the other site."""
