"""Import asyncssh without letting it search for a key exchange library that Holdfast does not use.

That search would run ldconfig, a compiler and a linker, twice each, for every command of an operator.
"""

import ctypes.util


def _no_library(name: str) -> str | None:
    return None


_original_find_library, ctypes.util.find_library = ctypes.util.find_library, _no_library
try:
    import asyncssh
finally:
    ctypes.util.find_library = _original_find_library

__all__ = ["asyncssh"]
