"""The preflight: whether servers are fit for a design, before Holdfast changes them for the first time.

`examine.py` asks. `system.py`, `machine.py`, `addresses.py` and `network.py` judge the answers.
"""
