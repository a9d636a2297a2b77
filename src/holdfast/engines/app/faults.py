"""The fault that drills can inject into an application: running out of memory."""

from holdfast.common.quoting import shell_argv
from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.probes import Output
from holdfast.engines.app.spec import AppOptions, app_name, app_unit
from holdfast.engines.fault_injections import on_each_host

# Cap the address space at its current size, so that every further allocation fails. The script sets only the soft
# limit, and runs as the application's own user, who may raise that limit again. Arguments: unit, user.
_LIMIT_MEMORY = """
set -eu
pid=$(systemctl show --property=MainPID --value "$1")
[ "$pid" != 0 ] || { echo "$1 does not run" >&2; exit 1; }
now=$(awk '{ print $1 }' "/proc/$pid/statm")
setpriv --reuid="$2" --regid="$2" --clear-groups prlimit --pid "$pid" --as="$((now * $(getconf PAGESIZE))):"
"""
_LIFT_LIMIT = """
pid=$(systemctl show --property=MainPID --value "$1")
[ "$pid" = 0 ] || setpriv --reuid="$2" --regid="$2" --clear-groups prlimit --pid "$pid" --as=unlimited:
"""
_SHOW_LIMIT = """
pid=$(systemctl show --property=MainPID --value "$1")
setpriv --reuid="$2" --regid="$2" --clear-groups prlimit --pid "$pid" --as --noheadings --raw --output=SOFT
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of an application."""
    hosts = {context.host.name for context in contexts}
    layer = contexts[0].layer
    options = AppOptions.of(layer)
    if options.image or options.php or options.single:
        # The fault limits only the main unit's main process. In these applications, other processes do the work.
        return ()
    return (
        Fault(
            name="app-memory",
            title="make memory allocations of the application on {hosts} fail",
            target="app",
            promise="the other hosts serve; the affected host may return errors, but never a wrong answer",
            diagnosis="the application on {hosts} has no memory left",
            injections=on_each_host(hosts, lambda host: _limit_memory(host, layer)),
            # The code of the known incident that this fault reproduces, as shown by `holdfast drill list`.
            codes=("B6",),
        ),
    )


def _limit_memory(host: str, layer: Layer) -> Injection:
    limit_argv, lift_argv, show_argv = (
        shell_argv(script, app_unit(layer), app_name(layer)) for script in (_LIMIT_MEMORY, _LIFT_LIMIT, _SHOW_LIMIT)
    )
    return Injection(
        host, inject=(limit_argv,), heal=(lift_argv,), evidence=(Evidence(show_argv, read_memory_limit),)
    )


def read_memory_limit(output: Output) -> str:
    """Describe the address-space limit in the output of `_SHOW_LIMIT` (bytes). Return "" if there is no limit."""
    limit = output.stdout.strip()
    is_limited = output.exit_code == 0 and limit.isdigit()
    return f"the application's memory is limited to {int(limit) // 2**20} MiB" if is_limited else ""
