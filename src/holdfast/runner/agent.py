"""Call a *helper* on a server, with one round trip per request.

A helper is a module of `runner/onhost/`. Its source is sent along with each request.
"""

import base64
import json
import zlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from holdfast.model.errors import KnownError
from holdfast.model.probes import Output
from holdfast.model.programs import module_source, with_imports
from holdfast.wire.base import Wire, WireError

_PACKAGE = "holdfast.runner.onhost"
# The bootstrap program. It reads one line of stdin, which holds the source of the modules and the request. If the
# helper keeps running, the next line is the next request; otherwise the rest of stdin is input for the helper.
_BOOT = (
    "import sys,json,types,zlib,base64\n"
    "for line in sys.stdin.buffer:\n"
    " d=json.loads(zlib.decompress(base64.b64decode(line)))\n"
    " for n,t in d['modules']:\n"
    "  if n not in sys.modules:\n"
    "   m=sys.modules[n]=types.ModuleType(n);m.__path__=[];exec(compile(t,n,'exec'),m.__dict__)\n"
    " sys.modules[n].main(d['request'],d['keep_running'])\n"
)
# -S: the standard library is enough, so Python need not look for the server's packages.
ARGV = ("python3", "-I", "-S", "-c", _BOOT)
_PIECE_BYTES = 256 * 1024
Data = dict[str, Any]


class HelperError(KnownError):
    """A helper on a server reported that the request failed. The message is its reason."""


def _required_modules(helper: str, collectors: tuple[str, ...] = ()) -> list[tuple[str, str]]:
    """Return the name and source of each module needed by ``helper`` or ``collectors``.

    ``collectors`` are the modules whose functions collect the data for the request's probes. No other modules are
    sent, because requests are frequent and must be cheap. Parent packages are sent as empty modules.
    """
    roots = (*collectors, f"{_PACKAGE}.{helper}", f"{_PACKAGE}.entry")
    needed = dict.fromkeys(name for root in roots for name in with_imports(root))
    packages = {name.rsplit(".", depth)[0] for name in needed for depth in range(1, name.count(".") + 1)}
    return [(name, "") for name in sorted(packages)] + [(name, module_source(name)) for name in needed]


@lru_cache(maxsize=64)
def _compress_modules(helper: str, collectors: tuple[str, ...]) -> tuple[bytes, "zlib._Compress"]:
    """Return the compressed beginning of a request's JSON object, and the compressor, which callers must copy.

    The result is cached: the modules make up most of a request, and are the same for every host and every poll.
    """
    compressor = zlib.compressobj(1)
    beginning = f'{{"modules": {json.dumps(_required_modules(helper, collectors))}, '
    return compressor.compress(beginning.encode()) + compressor.flush(zlib.Z_SYNC_FLUSH), compressor


def read_helper_source(name: str) -> str:
    """Return the source of a helper module."""
    return module_source(f"{_PACKAGE}.{name}")


def encode_request(helper: str, request: Data, keep_running: bool = False) -> bytes:
    """Encode a request as one line for the server's stdin.

    With ``keep_running``, the helper waits for another request after it has answered this one.
    """
    collectors = {probe["collect"]["function"].partition(":")[0] for probe in request.get("probes", ())}
    beginning, shared_compressor = _compress_modules(helper, tuple(sorted(collectors)))
    compressor = shared_compressor.copy()
    rest = json.dumps({"request": {"ask": helper} | request, "keep_running": keep_running}).removeprefix("{")
    return base64.b64encode(beginning + compressor.compress(rest.encode()) + compressor.flush()) + b"\n"


async def events(
    wire: Wire, helper: str, request: Data, stream: AsyncIterable[bytes] | None = None
) -> AsyncGenerator[Data]:
    """Send a request and yield the server's events as they arrive. ``stream`` follows the request on stdin.

    Raises HelperError if the request fails, and WireError if the connection is lost.
    """
    answered = False
    request_line = encode_request(helper, request, keep_running=stream is None)
    async for line in (
        wire.exchange(ARGV, request_line) if stream is None else wire.lines(ARGV, _prepend(request_line, stream))
    ):
        event = parse_event(line)
        if event["event"] == "failed":
            raise HelperError(event["reason"])
        answered = event["event"] == "answer"
        yield event
    if not answered:
        raise WireError("the helper on the server exited without an answer")


async def ask(wire: Wire, helper: str, request: Data, stream: AsyncIterable[bytes] | None = None) -> Data:
    """Send a request and return its answer. See `events` for the arguments and errors."""
    answer: Data = {}
    async for event in events(wire, helper, request, stream):
        answer = event.get("answer", answer)
    return answer


async def run_data_command(wire: Wire, argv: Sequence[str], stdin: str = "") -> Output:
    """Run a command whose duration depends on the amount of data, until it ends or stalls. Raises WireError."""
    try:
        answer = await ask(wire, "data_command", {"argv": list(argv), "stdin": stdin})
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
