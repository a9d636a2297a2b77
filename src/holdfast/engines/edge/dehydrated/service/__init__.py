"""The program that obtains, shares and renews the public certificate on edge hosts."""
