"""Import asyncssh without letting it search for a key exchange library that Holdfast does not use.

asyncssh searches for that library, liboqs, while it is imported. The search would run ldconfig, a compiler and a
linker, twice each, whenever the operator runs a holdfast command.
"""

import ctypes.util


def _no_library(name: str) -> str | None:
    return None


_original_find_library = ctypes.util.find_library
ctypes.util.find_library = _no_library
try:
    import asyncssh
finally:
    ctypes.util.find_library = _original_find_library

__all__ = ["asyncssh"]
