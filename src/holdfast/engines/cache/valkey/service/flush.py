"""Empty a cache after a restore: cache-tool flush SETTINGS"""

import sys

from .cache import Cache, read_cache


def flush(cache: Cache) -> None:
    """Remove all keys, on the primary and thereby on its replicas. Raises HostError."""
    leadership, _reason = cache.find_primary()
    cache.ask(leadership.primary, cache.settings.port, "operator", "FLUSHALL", "ASYNC")


if __name__ == "__main__":
    flush(read_cache(sys.argv[1]))
