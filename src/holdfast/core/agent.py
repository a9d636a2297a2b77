"""Call a *helper* on a server, with one round trip per request.

A helper is a module of `core/service/`, or of a feature's `service/`. Its source is sent along with each request.
"""

import base64
import json
import zlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from holdfast.common.errors import KnownError
from holdfast.core.contract.probes import Output
from holdfast.core.contract.programs import module_source, strip_comments, with_imports
from holdfast.core.service.protocol import Helper, RequestT
from holdfast.core.service.requests import DATA_COMMAND, DataCommandRequest
from holdfast.ssh.connection import Wire, WireError

_PACKAGE = "holdfast.core.service"
# -S: the standard library is enough, so Python need not look for the server's packages.
ARGV = ("python3", "-Xutf8", "-I", "-S", "-c", strip_comments(module_source(f"{_PACKAGE}.boot")))
_PIECE_BYTES = 256 * 1024
Data = dict[str, Any]


class HelperError(KnownError):
    """A helper on a server reported that the request failed. The message is its reason."""


def _required_modules(helper: str, collectors: tuple[str, ...] = ()) -> dict[str, str]:
    """Return the source of each module needed by ``helper`` or ``collectors``, by name and in dependency order.

    ``collectors`` are the modules whose functions collect the data for the request's probes. No other modules are
    sent, because requests are frequent and must be cheap. Parent packages are sent as empty modules.
    """
    roots = (*collectors, helper, f"{_PACKAGE}.entry")
    needed = dict.fromkeys(name for root in roots for name in with_imports(root))
    packages = {name.rsplit(".", depth)[0] for name in needed for depth in range(1, name.count(".") + 1)}
    return dict.fromkeys(sorted(packages), "") | {name: module_source(name) for name in needed}


@cache
def _pack_modules(helper: str, collectors: tuple[str, ...]) -> bytes:
    # Cached, because the modules make up most of a request, and are the same for every host and every poll.
    return _pack(_required_modules(helper, collectors))


def _pack(data: Data) -> bytes:
    return base64.b64encode(zlib.compress(json.dumps(data).encode(), 1))


def encode_request(helper: Helper[RequestT], request: RequestT, keep_running: bool = False) -> bytes:
    """Encode a request as one line for the server's stdin, which `core/service/boot.py` reads.

    With ``keep_running``, the helper waits for another request after it has answered this one.
    """
    # A probe names its function as MODULE:FUNCTION.
    fields: Data = {"ask": helper.name, "module": helper.module, **request}
    collectors = {probe["collect"]["function"].partition(":")[0] for probe in fields.get("probes", ())}
    arguments = {"request": fields, "keep_running": keep_running}
    return b"%s %s\n" % (_pack_modules(helper.module, tuple(sorted(collectors))), _pack(arguments))


async def events(
    wire: Wire, helper: Helper[RequestT], request: RequestT, stream: AsyncIterable[bytes] | None = None
) -> AsyncGenerator[Data]:
    """Send a request and yield the server's events as they arrive. ``stream`` follows the request on stdin.

    Raises HelperError if the request fails, and WireError if the connection is lost.
    """
    answered = False
    request_line = encode_request(helper, request, keep_running=stream is None)
    if stream is None:
        lines = wire.exchange(ARGV, request_line)
    else:
        lines = wire.lines(ARGV, _prepend(request_line, stream))
    async for line in lines:
        event = parse_event(line)
        if event["event"] == "failed":
            raise HelperError(event["reason"])
        answered = event["event"] == "answer"
        yield event
    if not answered:
        raise WireError("the helper on the server exited without an answer")


async def ask(
    wire: Wire, helper: Helper[RequestT], request: RequestT, stream: AsyncIterable[bytes] | None = None
) -> Data:
    """Send a request and return its answer. See `events` for the arguments and errors."""
    answer: Data = {}
    async for event in events(wire, helper, request, stream):
        answer = event.get("answer", answer)
    return answer


async def run_data_command(wire: Wire, argv: Sequence[str], stdin: str = "") -> Output:
    """Run a command whose duration depends on the amount of data, until it ends or stalls. Raises WireError."""
    try:
        answer = await ask(wire, DATA_COMMAND, DataCommandRequest(argv=list(argv), stdin=stdin))
    except HelperError as error:
        raise WireError(str(error)) from error
    return Output(answer["exit_code"], answer["stdout"], answer["stderr"])


async def read_in_pieces(path: Path) -> AsyncIterator[bytes]:
    """Yield the content of a file in pieces."""
    with path.open("rb") as file:
        while piece := file.read(_PIECE_BYTES):
            yield piece


async def _prepend(first: bytes, rest: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for chunk in rest:
        yield chunk


def parse_event(line: str) -> Data:
    """Parse a line of a helper's output as an event. Raises WireError if it is not JSON."""
    try:
        event: Data = json.loads(line)
    except ValueError:
        raise WireError(f"unexpected answer: {line[:200]}") from None
    return event
