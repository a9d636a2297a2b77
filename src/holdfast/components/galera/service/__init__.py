"""Programs that run beside the engine: `galera-tool PROGRAM FACTS …` starts one of these modules as the user mysql.

FACTS is the file that describes the cluster to them (`facts.py`).
"""
