"""Programs that run beside the engine: `galera-tool PROGRAM FACTS …` starts one of these modules.

FACTS is the file that describes the cluster to them (`facts.py`). Most programs read it and then switch to the
layer's user; those that open the backup repositories remain root.
"""
