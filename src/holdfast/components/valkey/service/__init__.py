"""Programs that run beside the engine: `cache-tool PROGRAM FACTS …` starts one of these modules.

All caches of a host share them. FACTS is the settings file of one cache (see `cache.py`).
"""
