"""What servers run beside the engine: `galera-tool PROGRAM FACTS …` starts one of these modules, as the user mysql.

FACTS is the file that tells what they must know of the cluster (`facts.py`).
"""
