"""The programs that run beside Patroni: `postgres-tool PROGRAM FACTS …` starts one of these modules.

All databases of a host share them. FACTS is the file that identifies the database (`facts.py`).
"""
