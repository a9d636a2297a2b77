"""Run tasks on servers. A *task* is a command that continues even if the operator disconnects.

A task that is already done is skipped, and one that is still running is not started again.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from holdfast.common.event import Event
from holdfast.common.progress import Progress, ProgressMeter
from holdfast.core import agent
from holdfast.core.agent import Data, HelperError
from holdfast.core.apply.gate import MAX_LINE_LENGTH, SEARCHED_LINES, observe_members, wait_for
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Once
from holdfast.core.contract.task import Task
from holdfast.core.errors import RunError
from holdfast.core.service.requests import TASK, TaskRequest
from holdfast.core.service.task import RESET_FAILED_ARGV
from holdfast.core.status.log_excerpts import JournalLine, failure_line, without_json
from holdfast.ssh.connection import WireError


async def carry_out(ctx: RunContext, task: Task) -> bool:
    """Run a task, and wait until ``task.pending`` lists no member; return whether the task had to be run.

    Raises RunError, GateError.
    """
    members = ctx.design.members_of(task.member.component)
    if not task.always_runs and not tuple(task.pending(await observe_members(ctx, members))):
        return False
    ctx.report(task.description)
    await _run_task(
        ctx,
        task.member.host,
        TaskRequest(what=task.description, argv=task.argv, timeout_s=task.timeout_s, low_priority=task.low_priority),
    )
    await wait_for(ctx, members, task.pending)
    return True


async def run_once(ctx: RunContext, member: Member, part: Once) -> None:
    """Run a command that only one host must run, such as a migration, and report its output. Raises RunError."""
    ctx.report(f"{member.host}: {part.argv[-1]}")
    description = f"{part.argv[-1]} (once for all hosts, on {member.host})"
    await _run_task(
        ctx,
        member.host,
        TaskRequest(
            what=description, argv=part.argv, timeout_s=part.timeout_s, low_priority=False, stream_output=True
        ),
        partial(ctx.design.components[member.component].diagnostics.explain_failure, ctx.design.contexts[member]),
    )


async def follow(ctx: RunContext, host: str, task: Data) -> None:
    """Wait for a task that is still running on a host after its operation was interrupted. Raises RunError."""
    ctx.report(f"{host}: an interrupted run began a task at {task['since']}, and it is still running: {task['what']}")
    await _run_task(ctx, host, TaskRequest(what=task["what"], argv=()))


def _summarize_output(lines: Sequence[str]) -> str:
    """Return the last error and the final line of output that the operator has already seen in full."""
    *earlier_lines, final_line = lines
    error = failure_line([JournalLine(number / len(lines), "", line) for number, line in enumerate(earlier_lines)])
    return " / ".join(filter(None, (error or "".join(earlier_lines[-1:]), final_line)))


async def _run_task(
    ctx: RunContext, host: str, request: TaskRequest, explain: Callable[[Sequence[str]], str] = lambda _lines: ""
) -> None:
    """Start a task on a host, or attach to the running one, and report its output until it ends.

    ``explain`` returns the likely cause of a failure, given the last lines of streamed output.
    """
    description = request["what"]
    answer: Data = {}
    meter, lines = ProgressMeter(), deque[str](maxlen=SEARCHED_LINES)
    try:
        async for event in agent.events(ctx.fleet.wires[host], TASK, request):
            if event["event"] == "note":
                # Redact first as well, because reading the JSON changes how a secret is spelled.
                lines.append(ctx.redact(without_json(ctx.redact(event["text"]))))
                ctx.report(f"{host}: {lines[-1]}")
            elif event["event"] == "progress":
                is_working = meter.record_sample(Progress(event.get("disk_bytes")), time.monotonic())
                pace = meter.format_pace() if is_working else ""
                pace_suffix = f"  ({pace} on disk)" if pace else ""
                text = f"{host}: {ctx.redact(event['text'])}{pace_suffix}"
                ctx.on_event(Event(text, is_progress=event["replaces_progress"]))
            answer = event.get("answer", answer)
    except HelperError as error:
        raise RunError(f"{host}: {error}") from error
    except WireError as error:
        hint = f"Run the same command to follow it, or add --without {host} if that server is dead"
        raise WireError(f"{error}\n{description}: still running on {host}. {hint}") from error
    if answer["exit_code"]:
        await ctx.fleet.wires[host].run(RESET_FAILED_ARGV)
        summary = ctx.redact(answer["summary"])
        if request.get("stream_output") and lines:
            summary = f"exit code {answer['exit_code']}: {_summarize_output(lines)}"
        cause = explain([line[:MAX_LINE_LENGTH] for line in lines])
        raise RunError(f"{description} failed: {summary}" + (f"\nlikely cause: {cause}" if cause else ""))
    if not request.get("stream_output"):
        for line in answer["last_lines"]:
            ctx.report(f"{host}: {ctx.redact(line)}")
