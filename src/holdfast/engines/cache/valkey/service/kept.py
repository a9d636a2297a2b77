"""Keep the keys that a restore of the database removes: cache-tool kept SETTINGS VERB NAME

has NAME   prints "yes" if this host has the copy NAME
save NAME  copies all keys from the primary to this host, unless the copy is sealed
seal NAME  saves them once more, for the last time: a resumed restore finds an empty cache, and must not save that
load NAME  puts the copy's keys into the cache

The copies hold logins, so they are in a quarantine that only root can read. A copy is a series of commands,
which a running primary accepts and replicates. An RDB file could be loaded only by stopping all servers.
"""

import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from io import BufferedIOBase
from pathlib import Path
from typing import Any

from holdfast.host import disks, files, quarantine
from holdfast.host.errors import HostError
from holdfast.host.peers import anonymous_tls_context

from .cache import Cache, read_cache

KEYS_FILE_SUFFIX, SEAL_FILE = ".resp", "sealed"
BATCH_SIZE = 100
# The longest silence of the server. It serializes a large key in one piece.
TIMEOUT_S = 60.0
Command = Sequence[bytes]


def encode(command: Command) -> bytes:
    """Return a command in Valkey's protocol."""
    return b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in command)


def read_value(stream: BufferedIOBase) -> Any:
    """Read bytes, a number, None or a list, in Valkey's protocol. Raises HostError for an error or an early end."""
    line = stream.readline()
    kind, text = line[:1], line[1:-2]
    if kind == b"-":
        raise HostError(text.decode(errors="replace"))
    if kind not in (b"+", b":", b"$", b"*") or not line.endswith(b"\r\n"):
        raise HostError("the data has ended early")
    if kind in (b"+", b":"):
        return text if kind == b"+" else int(text)
    if (size := int(text)) < 0:
        return None
    if kind == b"*":
        return [read_value(stream) for _ in range(size)]
    if len(data := stream.read(size + 2)) != size + 2:
        raise HostError("the data has ended early")
    return data[:-2]


class Connection:
    """A connection for binary keys and values, which valkey-cli cannot pass on unchanged."""

    def __init__(self, stream: BufferedIOBase) -> None:
        self._stream = stream

    def ask(self, *commands: Command) -> list[Any]:
        """Send commands together, and return their replies. Raises HostError, OSError."""
        self._stream.write(b"".join(map(encode, commands)))
        self._stream.flush()
        return [read_value(self._stream) for _ in commands]


@contextmanager
def connect_to_primary(cache: Cache) -> Iterator[Connection]:
    """Yield a connection of the user "operator". Raises HostError, OSError."""
    settings, address = cache.settings, cache.find_primary()[0].primary
    context = anonymous_tls_context(settings.tls_folder)
    with (
        socket.create_connection((address, settings.port), TIMEOUT_S) as plain_socket,
        context.wrap_socket(plain_socket, server_hostname=address) as tls_socket,
        tls_socket.makefile("rwb") as stream,
    ):
        connection = Connection(stream)
        _, (role, *_) = connection.ask((b"AUTH", b"operator", settings.passwords["operator"].encode()), (b"ROLE",))
        if role != b"master":
            raise HostError(f"{address} is no longer the primary")
        yield connection


def dump_keys(connection: Connection) -> Iterator[Command]:
    """Yield the commands that create all keys again, with the times at which they expire."""
    (keyspace,) = connection.ask((b"INFO", b"keyspace"))
    for number in (line[2:].partition(b":")[0] for line in keyspace.splitlines() if line.startswith(b"db")):
        connection.ask((b"SELECT", number))
        yield b"SELECT", number
        cursor = b""
        while cursor != b"0":
            ((cursor, keys),) = connection.ask((b"SCAN", cursor or b"0", b"COUNT", b"%d" % BATCH_SIZE))
            replies = connection.ask(*((verb, key) for key in keys for verb in (b"PEXPIRETIME", b"DUMP")))
            for key, expires_at_ms, value in zip(keys, replies[::2], replies[1::2], strict=True):
                # -1 stands for no expiry, and -2 for a key that has just gone.
                if value is not None and expires_at_ms != -2:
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
        (memory,) = connection.ask((b"INFO", b"memory"))
        size_bytes = int(memory.partition(b"used_memory_dataset:")[2].split()[0])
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
        ((_, limit),) = connection.ask((b"CONFIG", b"GET", b"maxmemory"))
        set_limit = (b"CONFIG", b"SET", b"maxmemory")
        while batch := [read_value(file) for _ in range(BATCH_SIZE) if file.peek(1)]:
            # A cache that was full would refuse its last keys. The limit is lifted only within one request, so that
            # it returns even if a key is refused.
            connection.ask((*set_limit, b"0"), *batch, (*set_limit, limit))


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
