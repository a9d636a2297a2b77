"""The program that patches a host; `patch_steps.py` has its steps."""
