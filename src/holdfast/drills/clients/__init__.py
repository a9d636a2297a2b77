"""Loads: external clients for every layer, which record their requests on one shared clock."""
