"""Inspect a project's files to decide how to run it on a cluster. None of the project's code is executed."""
