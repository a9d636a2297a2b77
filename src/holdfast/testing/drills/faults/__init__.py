"""Faults for drills: their definitions, how their hosts are selected, how they are injected, and the scenarios."""
