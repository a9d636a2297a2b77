"""Drills: inject faults into a cluster under client load, and check the results that the clients recorded."""
