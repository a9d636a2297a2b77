"""Workflows: the steps of the longer commands, such as planning a change, confirming it and carrying it out.

A workflow takes parsed arguments, and raises KnownError if it fails. It prints and prompts only through `views/`.
"""
