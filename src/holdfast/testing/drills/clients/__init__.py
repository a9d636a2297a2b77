"""Loads: the clients that use each layer during a drill, and record their requests on one shared clock."""
