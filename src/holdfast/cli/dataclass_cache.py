"""Cache the bytecode of the methods that `dataclasses` generates.

Python compiles those methods again in every process. Most commands define about 300 dataclasses, so that took a fifth
of their processor time.
"""

import dataclasses
import marshal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from holdfast.host import files
from holdfast.host.errors import HostError

CACHE_FILE = Path(__file__).with_name("__pycache__") / f"dataclasses.{sys.implementation.cache_tag}.marshal"


@contextmanager
def cached_dataclass_methods(cache_file: Path = CACHE_FILE) -> Iterator[None]:
    """Use the cache for dataclasses that the block defines. An unreadable or unwritable cache is ignored."""
    code_by_source = {}
    with suppress(OSError, EOFError, ValueError, TypeError):
        code_by_source = dict(marshal.loads(cache_file.read_bytes()))  # noqa: S302
    cached_count = len(code_by_source)

    def execute(source: Any, *arguments: Any, **options: Any) -> None:
        if isinstance(source, str) and source not in code_by_source:
            code_by_source[source] = compile(source, "<string>", "exec")
        exec(code_by_source.get(source, source), *arguments, **options)  # noqa: S102

    # `dataclasses` has no hook for this, so the builtin is shadowed in that module only. If a later Python generates
    # the methods in another way, the cache is merely unused.
    vars(dataclasses)["exec"] = execute
    try:
        yield
    finally:
        del vars(dataclasses)["exec"]
        if len(code_by_source) > cached_count:
            with suppress(OSError, HostError):
                files.replace(cache_file.resolve(), marshal.dumps(code_by_source))
