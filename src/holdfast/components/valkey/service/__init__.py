"""What servers run beside the engine: `cache-tool PROGRAM FACTS …` starts one of these modules.

All caches of a host share them. FACTS is the file that tells which one is meant (`cache.py`).
"""
