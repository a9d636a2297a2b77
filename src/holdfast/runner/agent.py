"""Talking to the helper modules that run on a server: one request, one round trip."""

import base64
import json
import zlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any

from holdfast.model.errors import KnownError
from holdfast.model.probes import Output
from holdfast.model.programs import with_imports
from holdfast.model.templates import module
from holdfast.wire.base import Wire, WireError

_PACKAGE = "holdfast.runner.onhost"
# A line of standard input holds the modules and the request. What follows it is the next one if the helper is to
# stay, and else left for the modules to read.
_BOOT = (
    "import sys,json,types,zlib,base64\n"
    "for line in sys.stdin.buffer:\n"
    " d=json.loads(zlib.decompress(base64.b64decode(line)))\n"
    " for n,t in d['modules']:\n"
    "  if n not in sys.modules:\n"
    "   m=sys.modules[n]=types.ModuleType(n);m.__path__=[];exec(compile(t,n,'exec'),m.__dict__)\n"
    " sys.modules[n].main(d['request'],d['stay'])\n"
)
# -S: the standard library is enough, so Python need not look for the server's packages.
ARGV = ("python3", "-I", "-S", "-c", _BOOT)
_PIECE_BYTES = 256 * 1024
Data = dict[str, Any]


class AskError(KnownError):
    """A server answered that it could not do what was asked; the message is its reason."""


@cache
def _modules(ask: str) -> list[tuple[str, str]]:
    """Each request carries the modules that it needs, and no more: looking is frequent, and must stay cheap."""
    parents = [(name, "") for name in ("holdfast", "holdfast.host", "holdfast.model", "holdfast.runner", _PACKAGE)]
    needed = dict.fromkeys((*with_imports(f"{_PACKAGE}.{ask}"), *with_imports(f"{_PACKAGE}.entry")))
    return parents + [(name, module(name)) for name in needed]


def source(name: str) -> str:
    """Return the text of a helper module."""
    return (files(_PACKAGE) / f"{name}.py").read_text()


def payload(ask: str, request: Data, stay: bool = False) -> bytes:
    """Return what is sent over standard input for a request; ``stay``: the helper then waits for another one."""
    data = json.dumps({"modules": _modules(ask), "request": {"ask": ask} | request, "stay": stay})
    return base64.b64encode(zlib.compress(data.encode(), 1)) + b"\n"


async def events(
    wire: Wire, ask: str, request: Data, talk: AsyncIterable[bytes] | None = None
) -> AsyncGenerator[Data]:
    """Ask and yield the server's events as they come; ``talk`` is what it hears after the request.

    Raises AskError for a failure, WireError for a lost wire.
    """
    answered = False
    sent = payload(ask, request, stay=talk is None)
    async for line in wire.exchange(ARGV, sent) if talk is None else wire.lines(ARGV, _after(sent, talk)):
        event = event_of(line)
        if event["event"] == "failed":
            raise AskError(event["why"])
        answered = event["event"] == "answer"
        yield event
    if not answered:
        raise WireError("the helper on the server exited without an answer")


async def ask(wire: Wire, ask: str, request: Data, talk: AsyncIterable[bytes] | None = None) -> Data:
    """Ask and return the answer; see `events`. Raises AskError for a failure, WireError for a lost wire."""
    answer: Data = {}
    async for event in events(wire, ask, request, talk):
        answer = event.get("answer", answer)
    return answer


async def run_data_command(wire: Wire, argv: Sequence[str], stdin: str = "") -> Output:
    """Run a command whose time grows with the data, until it ends or stalls. Raises WireError."""
    try:
        answer = await ask(wire, "data_command", {"argv": list(argv), "stdin": stdin})
    except AskError as error:
        raise WireError(str(error)) from error
    return Output(answer["exit_code"], answer["stdout"], answer["stderr"])


async def from_file(path: Path) -> AsyncIterator[bytes]:
    """Yield the content of a file in pieces."""
    with path.open("rb") as file:
        while piece := file.read(_PIECE_BYTES):
            yield piece


async def _after(first: bytes, more: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for chunk in more:
        yield chunk


def event_of(line: str) -> Data:
    """Return the event of a line that a server wrote. Raises WireError for anything else."""
    try:
        found: Data = json.loads(line)
    except ValueError:
        raise WireError(f"unexpected answer: {line[:200]}") from None
    return found
