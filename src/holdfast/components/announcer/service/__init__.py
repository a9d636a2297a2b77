"""The program that runs on edge hosts."""
