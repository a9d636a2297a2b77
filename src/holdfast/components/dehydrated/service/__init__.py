"""The program that keeps the public certificate on edge hosts."""
