"""Keep the keys that a restore of the database or a site switch removes: cache-tool kept SETTINGS VERB NAME

has NAME   prints "yes" if this host has the copy NAME
save NAME  copies all keys from the primary to this host, unless the copy is sealed
seal NAME  saves them once more, for the last time: a resumed restore finds an empty cache, and must not save that
load NAME  puts the copy's keys into the cache

The copies hold logins, so they are in a quarantine that only root can read. A copy is a series of commands,
which a running primary accepts and replicates. An RDB file could be loaded only by stopping all servers.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedReader
from pathlib import Path

from holdfast.host import disks, files, quarantine
from holdfast.host.errors import HostError

from .cache import Cache, read_cache
from .protocol import Command, Connection, connect, encode, read_value

KEYS_FILE_SUFFIX, SEAL_FILE = ".resp", "sealed"
# While this key exists, routers stay away; see `site.py`. It is no part of a copy.
STANDBY_KEY = b"holdfast:standby"
# Returns about 512 kB of keys in one round trip, because the server may be at a distant site. A larger reply would
# count against the server's memory. No key expires while a script runs.
DUMP_SCRIPT = b"""
local cursor, entries, size = ARGV[1], {}, 0
repeat
  local page = redis.call("SCAN", cursor, "COUNT", 50)
  cursor, size = page[1], size + 100
  for _, key in ipairs(page[2]) do
    local value = redis.call("DUMP", key)
    if value then
      entries[#entries + 1] = {key, redis.call("PEXPIRETIME", key), value}
      size = size + #key + #value + 50
    end
  end
until cursor == "0" or size > 512 * 1024
return {cursor, entries}
"""


@contextmanager
def connect_to_primary(cache: Cache) -> Iterator[Connection]:
    """Yield a connection of the user "operator". Raises HostError, OSError."""
    address = cache.find_primary()[0].primary
    with connect(cache, address) as connection:
        if connection.info(b"replication")["role"] != "master":
            raise HostError(f"{address} is no longer the primary")
        yield connection


def dump_keys(connection: Connection) -> Iterator[Command]:
    """Yield the commands that create all keys again, with the times at which they expire."""
    for number in (name.removeprefix("db").encode() for name in connection.info(b"keyspace")):
        connection.ask((b"SELECT", number))
        yield b"SELECT", number
        cursor = b""
        while cursor != b"0":
            ((cursor, entries),) = connection.ask((b"EVAL_RO", DUMP_SCRIPT, b"0", cursor or b"0"))
            for key, expires_at_ms, value in entries:
                # -1 stands for no expiry.
                if key != STANDBY_KEY:
                    yield b"RESTORE", key, b"%d" % max(expires_at_ms, 0), value, b"REPLACE", b"ABSTTL"


def find_quarantine(cache: Cache) -> Path:
    """Return the folder of a cache's copies. `build.py` has a rule by which they expire."""
    return Path(f"{cache.settings.data_folder}.kept")


def find_copy(cache: Cache, name: str) -> Path | None:
    """Return the file of the copy ``name``, if this host has it."""
    paths = (entry / f"{name}{KEYS_FILE_SUFFIX}" for entry in quarantine.list_entries(find_quarantine(cache)))
    return next((path for path in paths if path.exists()), None)


def save(cache: Cache, name: str) -> Path:
    """Write the copy ``name`` durably, unless it is sealed; return its file. Raises HostError, OSError."""
    folder, path = find_quarantine(cache), find_copy(cache, name)
    if path and path.with_name(SEAL_FILE).exists():
        return path
    files.make_folder(folder, 0o700)
    with connect_to_primary(cache) as connection:
        size_bytes = int(connection.info(b"memory")["used_memory_dataset"])
        # Trimming spares only the newest copy. Later that is this one, and no longer the one that an undo needs.
        if is_new := path is None:
            quarantine.trim(folder, size_bytes)
        if obstacle := disks.find_copy_obstacle(folder, size_bytes):
            raise HostError(obstacle)
        path = path or quarantine.add_entry(folder) / f"{name}{KEYS_FILE_SUFFIX}"
        try:
            with files.replacing(path, 0o600) as file:
                file.writelines(map(encode, dump_keys(connection)))
        except (HostError, OSError):
            if is_new:
                # Empty entries would push earlier copies out of the quarantine.
                files.remove(path.parent)
            raise
    return path


def load(cache: Cache, name: str) -> None:
    """Put the keys of a copy into the cache; those that have expired stay away. Raises HostError, OSError."""
    if not (path := find_copy(cache, name)):
        raise HostError(f"this host has no copy {name}")
    with connect_to_primary(cache) as connection, path.open("rb") as file:
        connection.write_beyond_limit(_read_commands(file))


def _read_commands(file: BufferedReader) -> Iterator[Command]:
    while file.peek(1):
        yield read_value(file)


def main(settings_path: str, verb: str, name: str) -> None:
    """Run a verb. Raises HostError, OSError."""
    cache = read_cache(settings_path)
    if verb == "has":
        print("yes" if find_copy(cache, name) else "no")
    elif verb == "save":
        save(cache, name)
    elif verb == "seal":
        files.replace(save(cache, name).with_name(SEAL_FILE), "", 0o600)
    elif verb == "load":
        load(cache, name)
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
