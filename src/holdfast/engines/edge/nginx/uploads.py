"""Where nginx buffers an upload until it is complete.

A client's first few uploads get reserved places on the disk. The database shares that disk, so the places are few,
and each is as large as the largest body of its class. All other uploads share a tenth of the memory, which anybody
can fill. That costs the other clients only what exceeds their own places.
"""

import re
from dataclasses import dataclass

from holdfast.engines.edge.nginx.spec import NginxOptions

SIZE_UNITS = {"k": 1024, "m": 1024**2, "g": 1024**3}
# A body of this size fits into the memory for uploads on a host with 2 GB.
MAX_IN_MEMORY_BODY_BYTES = 128 * 1024**2
# The disk space for larger bodies, and their least number of places.
LARGE_UPLOADS_BYTES, LARGE_PLACES_MIN = 4 * 1024**3, 8
# So many clients are needed to take all places for bodies that fit into memory.
CLIENTS = 16


@dataclass(frozen=True, slots=True)
class Reserve:
    """The places for one class of uploads. ``pattern`` matches their size in bytes, which may be "unknown"."""

    name: str
    pattern: str
    place_bytes: int
    places: int
    places_per_client: int

    @property
    def fits_in_memory(self) -> bool:
        """Whether each upload of this class can do without the disk."""
        return self.place_bytes <= MAX_IN_MEMORY_BODY_BYTES


def largest_body_bytes(options: NginxOptions) -> int:
    """Return the maximum size of a request body; 4 GB if there is no limit."""
    match = re.fullmatch(r"(\d+)([kmg])", options.max_body_size)
    return int(match[1]) * SIZE_UNITS[match[2]] if match else LARGE_UPLOADS_BYTES


def reserves(options: NginxOptions) -> tuple[Reserve, ...]:
    """Return the classes of uploads, the largest first. A body that fits into nginx's own buffer is in none."""
    largest_bytes = largest_body_bytes(options)
    # A browser on HTTP/1.1 sends six files at once.
    small = Reserve("small", r"[6-9]\d{4}|\d{6,7}", min(largest_bytes, 10**7), 6 * CLIENTS, 6)
    if largest_bytes <= MAX_IN_MEMORY_BODY_BYTES:
        return Reserve("medium", r"\d{8,}|unknown", largest_bytes, CLIENTS, 1), small
    # These have nowhere else to go, so one client gets three quarters.
    places = max(LARGE_PLACES_MIN, LARGE_UPLOADS_BYTES // largest_bytes)
    large = Reserve("large", r"\d{9,}|unknown", largest_bytes, places, places * 3 // 4)
    return large, Reserve("medium", r"\d{8}", 10**8, CLIENTS, 1), small


def optional_disk_mb(options: NginxOptions) -> int:
    """Return the disk space of all places whose uploads would also fit into memory."""
    return sum(each.places * each.place_bytes for each in reserves(options) if each.fits_in_memory) // 2**20
