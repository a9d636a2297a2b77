"""The preflight: check that servers are suitable for the cluster before Holdfast first changes them.

`examine.py` collects the facts. `system.py`, `machine.py`, `addresses.py` and `network.py` evaluate them.
"""
