"""Run a command whose duration depends on the amount of data, and return its output to the operator."""

from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import DataCommandRequest
from holdfast.host import commands
from holdfast.host.activity import DATA_STALL


def answer(request: DataCommandRequest) -> Data:
    """Run ``argv`` with the text ``stdin`` until it ends or stalls; return its exit code and output."""
    result = commands.run(request["argv"], DATA_STALL, stdin_data=request["stdin"])
    return {"exit_code": result.exit_code, "stdout": result.stdout, "stderr": result.stderr}
