"""Forward frames between two network interfaces with a delay. Independent of the rest of the lab."""

import errno
import heapq
import itertools
import os
import random
import select
import socket
import time
from contextlib import suppress

# From linux/if_packet.h and linux/if_ether.h; Python has no names for them.
SOL_PACKET = 263
PACKET_VNET_HDR = 15
PACKET_IGNORE_OUTGOING = 23
ETH_P_ALL = 3
# The size of the largest frame. With segmentation offloading, the kernel passes up to 64 KiB plus headers at once.
FRAME_BYTES = 70_000
BUFFER_BYTES = 8 * 2**20
# Frames beyond this queue length are dropped, as on a real link.
MAX_QUEUED_FRAMES = 10_000
# The number of frames read from one interface before the other has its turn.
BATCH_FRAMES = 64
# These errors mean that the interface is down or was deleted.
LINK_DOWN_ERRNOS = {errno.ENETDOWN, errno.ENXIO, errno.ENODEV}


def open_tap(interface: str) -> socket.socket:
    """Open a packet socket for an interface's incoming frames, each with its virtio-net header.

    The header describes pending checksum and segmentation work, so offloading can stay enabled.
    Raises OSError.
    """
    packet_socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    try:
        packet_socket.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
        packet_socket.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
        packet_socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        packet_socket.bind((interface, ETH_P_ALL))
        packet_socket.setblocking(False)
    except BaseException:
        packet_socket.close()
        raise
    return packet_socket


class DelayQueue:
    """A queue of frames, ordered by due time on the monotonic clock. ``seed`` makes the jitter reproducible."""

    def __init__(self, delay_s: float, jitter_s: float, seed: str) -> None:
        self.delay_s, self.jitter_s = delay_s, jitter_s
        # A heap of (due time, sequence number, frame, target).
        self._frames: list[tuple[float, int, bytes, socket.socket]] = []
        self._sequence_numbers = itertools.count()
        self._random = random.Random(seed)  # noqa: S311

    def push(self, frame: bytes, target: socket.socket, now_s: float) -> None:
        """Queue a frame until it is due, or drop it if the queue is full."""
        if len(self._frames) < MAX_QUEUED_FRAMES:
            due_s = now_s + self.delay_s + self._random.uniform(-self.jitter_s, self.jitter_s)
            heapq.heappush(self._frames, (due_s, next(self._sequence_numbers), frame, target))

    def pop_due(self, now_s: float) -> list[tuple[bytes, socket.socket]]:
        """Remove and return the frames that are due, in order."""
        due_frames = []
        while self._frames and self._frames[0][0] <= now_s:
            _, _, frame, target = heapq.heappop(self._frames)
            due_frames.append((frame, target))
        return due_frames

    def wait_s(self, now_s: float) -> float | None:
        """Return the time until the next frame is due, or None if the queue is empty."""
        return max(0.0, self._frames[0][0] - now_s) if self._frames else None


def forward_frames(taps: tuple[socket.socket, socket.socket], parent_pipe: int, queue: DelayQueue) -> None:
    """Forward frames both ways until an interface is gone, or the other end of the pipe ``parent_pipe`` is closed.

    ``taps`` are the packet sockets of the two interfaces, as returned by `open_tap`.
    """
    targets = {taps[0]: taps[1], taps[1]: taps[0]}
    inputs: list[socket.socket | int] = [*taps, parent_pipe]
    with suppress(ConnectionAbortedError):
        while True:
            ready, _, _ = select.select(inputs, [], [], queue.wait_s(time.monotonic()))
            if parent_pipe in ready and not os.read(parent_pipe, 1):
                return
            for source in taps:
                if source in ready:
                    receive_frames(source, targets[source], queue)
            for frame, target in queue.pop_due(time.monotonic()):
                send_frame(frame, target)


def receive_frames(source: socket.socket, target: socket.socket, queue: DelayQueue) -> None:
    """Queue a batch of received frames. Raises ConnectionAbortedError if the interface is gone."""
    for _ in range(BATCH_FRAMES):
        try:
            frame = source.recv(FRAME_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            raise ConnectionAbortedError from error
        queue.push(frame, target, time.monotonic())


def send_frame(frame: bytes, target: socket.socket) -> None:
    """Send a frame, or drop it if the kernel refuses it. Raises ConnectionAbortedError if the interface is gone."""
    try:
        target.send(frame)
    except OSError as error:
        if error.errno in LINK_DOWN_ERRNOS:
            raise ConnectionAbortedError from error
