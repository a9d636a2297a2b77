"""The first and last word on a server: answers one request in JSON lines."""

import contextlib
import errno
import time
from importlib import import_module

from holdfast.host.errors import Failed
from holdfast.runner.onhost.processes import Unanswered, lower_own_priority
from holdfast.runner.onhost.protocol import Data, say

NO_ROOM = "the disk is full and its reserve used up: remove something (du -xm / | sort -n | tail shows what is large)"
LOOKING = ("look", "observe", "survey", "evidence", "audit")


def main(request: Data) -> None:
    """Answer one request by the module it asks for; every failure becomes an answer."""
    begun = time.monotonic()
    if request["ask"] in LOOKING:
        lower_own_priority()
    with contextlib.suppress(BrokenPipeError):
        try:
            answer = import_module(f"holdfast.runner.onhost.{request['ask']}").answer(request)
            say(event="answer", answer=answer, seconds=round(time.monotonic() - begun, 3))
        except (Failed, Unanswered) as failure:
            say(event="failed", why=str(failure))
        except Exception as error:
            full = isinstance(error, OSError) and error.errno == errno.ENOSPC
            say(event="failed", why=NO_ROOM if full else f"{type(error).__name__}: {error}")
