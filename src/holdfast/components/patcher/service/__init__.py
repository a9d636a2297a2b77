# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The program that patches a host; `patch_steps.py` has its steps."""
