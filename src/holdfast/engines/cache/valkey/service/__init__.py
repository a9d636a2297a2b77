"""Helper programs that run on the cache's hosts: `cache-tool PROGRAM SETTINGS …` starts one of these modules.

All caches of a host use the same programs. SETTINGS is the settings file of one cache (see `cache.py`).
"""
