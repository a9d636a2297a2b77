"""Interpret the output of the dashboard's probe."""

from holdfast.core.contract.probes import Output, Reading, State


def read_socket(output: Output) -> Reading:
    """Read the state of the web console's socket, as `systemctl is-active` prints it."""
    state = output.stdout.strip()
    if output.exit_code == 0 and state == "active":
        return Reading(State.OK)
    return Reading(State.DOWN, reason=f"the console is unavailable: its socket is {state or 'in an unknown state'}")
