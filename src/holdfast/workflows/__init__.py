"""Workflows: what a command does in several steps, such as plan, confirm, carry out and verify.

They take plain values, raise KnownError, and reach the operator only through `views/terminal.py`.
"""
