# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The programs that run beside Patroni: `postgres-tool PROGRAM FACTS …` starts one of these modules.

All databases of a host share them. FACTS is the file that says which database is meant (`facts.py`).
"""
