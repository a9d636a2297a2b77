"""The programs that run beside Patroni: `postgres-tool PROGRAM FACTS …` starts one of these modules.

All databases of a host share these programs. FACTS is the path of one database's settings file (see `facts.py`).
"""
