"""Monitoring of all hosts during a drill: roles, health, journals and clocks."""
