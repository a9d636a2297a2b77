"""The entry point on a server: dispatch a request, and answer it in JSON lines."""

import contextlib
import errno
import os
import sys
import time
from importlib import import_module

from holdfast.core.service.processes import NoAnswerError, lower_own_priority
from holdfast.core.service.protocol import Data, emit_event
from holdfast.host.errors import HostError

DISK_FULL = (
    "the disk is full, including the space that Holdfast had set aside: "
    "free some space (du -xm / | sort -n | tail lists large folders)"
)
LOW_PRIORITY_REQUESTS = ("look", "observe", "survey", "evidence", "audit")


def main(request: Data, keep_running: bool) -> None:
    """Answer a request and exit. With ``keep_running``, end the answer with an empty line and return instead.

    The same process can then take the next request. That saves time, because Python takes longer to start than to
    answer most requests, and `holdfast apply` sends dozens of requests.
    """
    if not keep_running:
        _answer(request)
        sys.exit()
    # A child process answers, so that no request inherits the priority, the user or the caches of another.
    child_pid = os.fork()
    if child_pid == 0:
        _answer(request)
        # Skip Python's normal shutdown. It would delay the answer by touching, and thus copying, most memory pages.
        os._exit(0)
    _, wait_status = os.waitpid(child_pid, 0)
    if exit_code := os.waitstatus_to_exitcode(wait_status):
        sys.exit(exit_code)
    with contextlib.suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), b"\n")


def _answer(request: Data) -> None:
    """Call the module that the request names, and report any exception as a ``failed`` event."""
    started_s = time.monotonic()
    if request["ask"] in LOW_PRIORITY_REQUESTS:
        lower_own_priority()
    with contextlib.suppress(BrokenPipeError):
        try:
            answer = import_module(request["module"]).answer(request)
            emit_event(event="answer", answer=answer, seconds=round(time.monotonic() - started_s, 3))
        except (HostError, NoAnswerError) as failure:
            emit_event(event="failed", reason=str(failure))
        except Exception as error:
            emit_event(event="failed", reason=_describe_error(error))


def _describe_error(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno == errno.ENOSPC:
        return f"{error.filename}: {DISK_FULL}" if error.filename else DISK_FULL
    return f"{type(error).__name__}: {error}"
