"""The program that ``python3 -c`` runs on a server: load the modules that a request carries, and answer it.

A request is one line of stdin with two fields: the source code of the modules, and the arguments of `entry.main`.
Each field is JSON, compressed and then encoded in base64. If the argument ``keep_running`` is true, the next line is
the next request. Otherwise the rest of stdin is input data for this request.
"""

import binascii
import gc
import json
import marshal
import sys
import zlib
from contextlib import suppress
from importlib.util import source_hash
from pathlib import Path
from types import CodeType, ModuleType

# The cache is on tmpfs, so a full, read-only or hanging disk does not affect it.
CACHE_FOLDER = Path("/run/holdfast-bytecode")
# This file exists only on a server that Holdfast has set up.
LEDGER = Path("/var/lib/holdfast/ledger.json")
CHECKSUM_BYTES = 8


def compile_cached(name: str, source: str) -> CodeType:
    """Return a module's bytecode, from the cache if it was compiled from the same source by the same Python.

    Nothing is written to a server that Holdfast has not set up. Errors of the cache are ignored.
    """
    cache_file = CACHE_FOLDER / name
    # The checksum covers the bytecode too, so a file that is damaged or still being written is never used.
    with suppress(OSError):
        content = cache_file.read_bytes()
        checksum, bytecode = content[:CHECKSUM_BYTES], content[CHECKSUM_BYTES:]
        if checksum == source_hash(source.encode() + bytecode):
            return marshal.loads(bytecode)  # type: ignore[no-any-return]  # noqa: S302
    code = compile(source, name, "exec")
    with suppress(OSError):
        if LEDGER.exists():
            CACHE_FOLDER.mkdir(0o700, exist_ok=True)
            bytecode = marshal.dumps(code)
            cache_file.write_bytes(source_hash(source.encode() + bytecode) + bytecode)
    return code


def main() -> None:
    """Answer the requests on stdin."""
    for line in sys.stdin.buffer:
        sources, arguments = (json.loads(zlib.decompress(binascii.a2b_base64(field))) for field in line.split())
        # Imports create many objects that all stay in use, so hide them from the garbage collector. Scanning them
        # wastes time, and in a forked child it also triggers copy-on-write of their memory pages.
        gc.disable()
        for name, source in sources.items():
            if name not in sys.modules:
                module = sys.modules[name] = ModuleType(name)
                module.__path__, module.__package__ = [], name.rpartition(".")[0]
                exec(compile_cached(name, source), vars(module))  # noqa: S102
        gc.freeze()
        gc.enable()
        sys.modules["holdfast.core.service.entry"].main(**arguments)


if __name__ == "__main__":
    main()
