"""End the copies of an application's responses in the edge's caches. Debian's nginx has no command for that.

    expire APPLICATION          after a release: copies end, but those with a hash in their name stay for open tabs
    purge APPLICATION [PATH…]   withdraw the copies of these paths, or all; prints how many

Files are changed in place. That needs no free space, and nginx logs an error for each file that it finds missing.
"""

import os
import posixpath
import pwd
import re
import struct
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO
from urllib.parse import unquote

# A cache file begins with the number of its format, and the time until which it is fresh. Its key follows soon.
HEAD = struct.Struct("@Nq")
KNOWN_FORMAT = 5
# nginx treats a file of any other format as absent.
WITHDRAWN = HEAD.pack(0, 0)
KEY_WITHIN_BYTES = 8192
# How the key begins if the name of the file has a hash.
HASHED = b"\nKEY: hashed "


def find_copies(folder: Path, application: str) -> Iterator[tuple[BinaryIO, bytes, str]]:
    """Yield each copy of an application's responses: its open file, the file's start, and the path of its URL."""
    key_pattern = re.compile(rb"[|\n]%s https?://[^/]*(/[^?\n]*)" % re.escape(application.encode()))
    for path in folder.glob("*/*/*"):
        # nginx removes files too.
        with suppress(FileNotFoundError), path.open("r+b", buffering=0) as file:
            start = file.read(KEY_WITHIN_BYTES)
            if not start.startswith(WITHDRAWN) and (key := key_pattern.search(start)):
                file.seek(0)
                yield file, start[: key.start()], key[1].decode(errors="replace")


def expire(folder: Path, application: str, keep_s: int) -> None:
    """Withdraw an application's copies. One whose name has a hash is only made stale, and stays for ``keep_s``."""
    now = int(time.time())
    for file, start, _ in find_copies(folder, application):
        file_format, fresh_until = HEAD.unpack_from(start)
        if HASHED not in start or file_format != KNOWN_FORMAT or fresh_until < now - keep_s:
            file.write(WITHDRAWN)
        elif fresh_until >= now:
            file.write(HEAD.pack(file_format, now - 1))


def purge(folder: Path, application: str, paths: Sequence[str] = ()) -> int:
    """Withdraw an application's copies of ``paths``, or all; return how many. A final ``*`` matches any rest."""
    count = 0
    for file, _, copied_path in find_copies(folder, application):
        if not paths or any(matches(copied_path, path) for path in paths):
            file.write(WITHDRAWN)
            count += 1
    return count


def matches(copied_path: str, path: str) -> bool:
    """Return whether a copy is of ``path``, however its visitor has spelled that."""
    copied, wanted = (posixpath.normpath(f"/{unquote(each).lstrip('/')}") for each in (copied_path, path))
    return f"{copied}/".startswith(wanted[:-1]) if wanted.endswith("*") else copied == wanted


def main(user: str, assets: str, pages: str, kept_days: str, verb: str, application: str, *paths: str) -> None:
    """Run as nginx's user, who could have put links into these folders."""
    account = pwd.getpwnam(user)
    os.setgroups([])
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    if verb == "expire":
        expire(Path(assets), application, int(kept_days) * 86400)
        purge(Path(pages), application)
    else:
        print(sum(purge(Path(folder), application, paths) for folder in (assets, pages)))


if __name__ == "__main__":
    main(*sys.argv[1:])
