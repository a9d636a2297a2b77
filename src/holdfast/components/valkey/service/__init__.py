"""Programs that run beside the engine: `cache-tool PROGRAM SETTINGS …` starts one of these modules.

All caches of a host share them. SETTINGS is the settings file of one cache (see `cache.py`).
"""
