"""List the folders of an SFTP repository through ssh, and keep sessions with it busy.

pgBackRest's `repo-ls` queries each file separately, which costs one round trip for every WAL segment. The `sftp`
command lists a whole folder in one go, but rounds times to minutes. So this module implements the small part of
SFTP version 3 that a listing needs.
"""

import os
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from io import BufferedReader, BytesIO
from typing import IO

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import polls

# The protocol's packet types (see draft-ietf-secsh-filexfer-02).
INIT, CLOSE, OPENDIR, READDIR, REALPATH, STATUS = 1, 4, 11, 12, 16, 101
# The codes in a STATUS packet.
OK, END_OF_FILE, NO_SUCH_FILE = 0, 1, 2
VERSION = 3
# Flags that say which attributes an entry has. The size, owner and permissions come before the times and are
# skipped. SKIPPED_ATTRIBUTES maps their flags to their lengths in bytes.
SKIPPED_ATTRIBUTES = {0x1: 8, 0x2: 8, 0x4: 4}
TIMES, EXTENDED = 0x8, 0x80000000
# Text that a login shell prints would be misread as the length of a huge packet, so the length is limited.
MAX_PACKET_BYTES = 1 << 24
# A client numbers its requests from 0, and does not reach this ID.
PING_ID = b"\xff" * 4
PING_INTERVAL_S = 2
SSH_OPTIONS = (
    "BatchMode=yes",
    "IdentitiesOnly=yes",
    "StrictHostKeyChecking=yes",
    "UpdateHostKeys=no",
    # These two options detect a dead server long before the timeout of a large listing expires.
    "ConnectTimeout=10",
    "ServerAliveInterval=5",
)


def list_folders(options: Mapping[str, str], folders: Sequence[str], timeout_s: float) -> dict[str, float]:
    """Return the modification time of every entry in a repository's ``folders``, by name. Raises HostError.

    ``options`` are the repository's settings without the "repoN-" prefix. A missing folder counts as empty.
    """
    with commands.spawn(_ssh_argv(options), timeout_s, stdin=commands.PIPE) as ssh:
        assert ssh.stdin
        assert ssh.stdout
        assert ssh.stderr
        session = SftpSession(ssh.stdin, ssh.stdout)
        try:
            session.request(INIT, number=VERSION)
            return dict(entry for folder in folders for entry in session.list_entries(f"{options['path']}/{folder}"))
        except (OSError, struct.error) as error:
            ssh.terminate()
            error_line = ssh.stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
            raise HostError(error_line or f"{options['sftp-host']} does not answer SFTP requests") from error


def forward_session(options: Mapping[str, str]) -> None:
    """Connect the SFTP client on stdin and stdout to a repository's server, and send requests of our own in between.

    Keepalives of SSH would not do, because some servers count only SFTP requests as activity.
    """
    # Bear with a silent server for a minute, as pgBackRest does.
    argv = _ssh_argv(options, "ServerAliveCountMax=12")
    with commands.spawn(argv, DATA_TIMEOUT_S, stdin=commands.PIPE, stderr=None) as ssh:
        assert isinstance(ssh.stdout, BufferedReader)
        # Python aborts at its exit if a thread is still reading `sys.stdin` itself.
        run_in_background(_forward_packets, os.fdopen(0, "rb", closefd=False), ssh.stdin)
        # No ping may precede the client's first packet, so wait for the reply to that.
        ssh.stdout.peek()
        run_in_background(_send_pings, ssh.stdin)
        _forward_packets(ssh.stdout, os.fdopen(1, "wb", closefd=False))


def _forward_packets(source: IO[bytes], target: IO[bytes]) -> None:
    """Forward all packets but the replies to pings. A packet takes one `write`, so that no ping can split it."""
    with suppress(OSError, struct.error), target:
        while packet := _read_string(source):
            if packet[1:5] != PING_ID:
                target.write(_prefix_length(packet))
                target.flush()


def _send_pings(requests: IO[bytes]) -> None:
    # A closed file raises ValueError.
    with suppress(OSError, ValueError):
        for _ in polls(DATA_TIMEOUT_S, PING_INTERVAL_S):
            requests.write(_prefix_length(bytes([REALPATH]) + PING_ID + _prefix_length(b".")))
            requests.flush()


def _ssh_argv(options: Mapping[str, str], *more_options: str) -> tuple[str, ...]:
    ssh_options = (*SSH_OPTIONS, *more_options, f"UserKnownHostsFile={options['sftp-known-host']}")
    login = ("-p", options["sftp-host-port"], "-l", options["sftp-host-user"], "-i", options["sftp-private-key-file"])
    subsystem = ("-s", "--", options["sftp-host"], "sftp")
    return ("ssh", "-F/dev/null", *(f"-o{option}" for option in ssh_options), *login, *subsystem)


class SftpSession:
    """An SFTP session with one request at a time. Raises OSError or struct.error when the connection is lost."""

    def __init__(self, requests: IO[bytes], replies: IO[bytes]) -> None:
        self._requests, self._replies = requests, replies

    def request(self, packet_type: int, argument: bytes | None = None, number: int = 0) -> BytesIO | None:
        """Send a request; return the reply's body, or None for the statuses OK, END_OF_FILE and NO_SUCH_FILE.

        ``number`` is the request's ID, or for INIT the protocol version. Raises HostError for any other status.
        """
        packet = struct.pack(">BI", packet_type, number) + (b"" if argument is None else _prefix_length(argument))
        self._requests.write(_prefix_length(packet))
        self._requests.flush()
        reply = BytesIO(_read_string(self._replies))
        reply_type, _reply_number = struct.unpack(">BI", reply.read(5))
        if reply_type != STATUS:
            return reply
        if _read_uint32(reply) not in (OK, END_OF_FILE, NO_SUCH_FILE):
            raise HostError(
                f"the SFTP server refuses to list the archive: {_read_string(reply).decode(errors='replace')}"
            )
        return None

    def list_entries(self, folder: str) -> Iterator[tuple[str, float]]:
        """Yield the name and modification time of each entry in a folder."""
        if open_reply := self.request(OPENDIR, folder.encode()):
            handle = _read_string(open_reply)
            while reply := self.request(READDIR, handle):
                yield from (_read_entry(reply) for _ in range(_read_uint32(reply)))
            self.request(CLOSE, handle)


def _read_entry(reply: IO[bytes]) -> tuple[str, float]:
    name, _long_name, flags = _read_string(reply), _read_string(reply), _read_uint32(reply)
    reply.read(sum(size_bytes for flag, size_bytes in SKIPPED_ATTRIBUTES.items() if flags & flag))
    _atime, mtime = (_read_uint32(reply), _read_uint32(reply)) if flags & TIMES else (0, 0)
    if flags & EXTENDED:
        # Each extension is a name and a value.
        for _ in range(2 * _read_uint32(reply)):
            _read_string(reply)
    return name.decode(errors="replace"), float(mtime)


def _prefix_length(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def _read_uint32(source: IO[bytes]) -> int:
    return int(struct.unpack(">I", source.read(4))[0])


def _read_string(source: IO[bytes]) -> bytes:
    size_bytes = _read_uint32(source)
    if size_bytes > MAX_PACKET_BYTES or len(data := source.read(size_bytes)) < size_bytes:
        raise ConnectionError
    return data
