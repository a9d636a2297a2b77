"""Faults specific to nginx: hung workers, a bad configuration, a full log disk, a flood, an expired certificate."""

from holdfast.common.quoting import python_argv, shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.probes import Output
from holdfast.engines.edge.nginx.build import CERTIFICATE, CONFIG, KEY, UNIT
from holdfast.engines.edge.nginx.listeners import HTTPS_PORT
from holdfast.engines.fault_injections import expire_certificate, fill_disk, on_each_host, reload_unit, swap_file

_LOGS = "/var/log/nginx"
# Appends an unknown directive.
_BREAK_CONFIG = """
printf 'no_such_word_of_a_drill;\\n' >> "$1"
"""
# The reload is expected to fail: the old configuration stays in use.
_RELOAD_ANYWAY = """
systemctl reload "$1" || true
"""
_TEST_CONFIG = """
nginx -t 2>&1
systemctl is-active "$1"
"""
# Mounts a full 64 KiB file system over the log folder, and makes nginx reopen its logs there.
_MOUNT_FULL_DISK = """
set -eu
mountpoint --quiet "$1" || mount -t tmpfs -o size=64k,mode=755 drill "$1"
fallocate --length 64K "$1/full" 2> /dev/null || dd if=/dev/zero of="$1/full" bs=4K 2> /dev/null || true
systemctl kill --kill-whom=main --signal=SIGUSR1 "$2"
"""
_UNMOUNT_FULL_DISK = """
! mountpoint --quiet "$1" || umount --lazy "$1"
! systemctl --quiet is-active "$2" || systemctl kill --kill-whom=main --signal=SIGUSR1 "$2"
"""
# Prints the state letter of each worker of the unit $1.
_PRINT_WORKER_STATES = """
main=$(systemctl show --property=MainPID --value "$1")
group=$(systemctl show --property=ControlGroup --value "$1")
[ -n "$group" ] || exit 1
while read -r pid; do
    [ "$pid" = "$main" ] || sed -n 's/^State:[[:space:]]*\\([A-Za-z]\\).*/\\1/p' "/proc/$pid/status"
done < "/sys/fs/cgroup$group/cgroup.procs"
"""
# Sends the signal $1 to the workers of the unit $2. A worker that has exited meanwhile is not an error.
_SIGNAL_WORKERS = """
main=$(systemctl show --property=MainPID --value "$2")
group=$(systemctl show --property=ControlGroup --value "$2")
[ -n "$group" ] || exit 0
while read -r pid; do
    [ "$pid" = "$main" ] || kill -s "$1" "$pid" || [ ! -e "/proc/$pid" ]
done < "/sys/fs/cgroup$group/cgroup.procs"
"""
# Sends very long requests. If nginx logged them in full, 3,300 of them would take 250 MB. That would fill the
# disk of a lab host, which this fault first fills to `_PREFILL_PERCENT`.
_FLOOD = """
import contextlib, http.client, itertools, ssl, sys, time
link = http.client.HTTPSConnection("127.0.0.1", int(sys.argv[1]), context=ssl._create_unverified_context())
for sent in itertools.count(1):
    link.request("GET", "/.env/" + "x-" * 1000, headers={"User-Agent": '"' * 37_000})
    with contextlib.suppress(ConnectionError):
        link.getresponse().read()
    if sent == 3300:
        print("flooded", flush=True)
    time.sleep(0.003)
"""
# The disk is filled to this level before the flood begins.
_PREFILL_PERCENT = 97


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    hosts = {context.host.name for context in contexts}
    return (
        Fault(
            name="nginx-workers-hang",
            title="stop the workers on {hosts}; the master keeps running and the ports stay open",
            target="vip_holder",
            promise="the floating address moves to a host whose edge answers",
            diagnosis="the edge of {hosts} accepts connections but never answers: its workers are stopped",
            injections=on_each_host(hosts, _hang_workers),
            codes=("A7",),
        ),
        Fault(
            name="nginx-config",
            title="put an invalid line into the configuration on {hosts} and reload",
            target="vip_holder",
            promise="the invalid configuration is refused and the old one stays in use",
            diagnosis="the configuration of nginx on {hosts} is wrong: a reload was refused, a restart would fail",
            injections=on_each_host(hosts, _break_config),
            codes=("F1",),
        ),
        Fault(
            name="nginx-logs-full",
            title="fill the disk that holds the logs on {hosts}",
            target="vip_holder",
            promise="requests are answered as before; only the log has a gap",
            diagnosis="the disk with the access log of {hosts} is full",
            injections=on_each_host(hosts, _fill_log_disk),
            codes=("D2",),
        ),
        Fault(
            name="nginx-flood",
            title="send the longest requests that the edge accepts, while all disks are nearly full",
            target="everyone",
            promise="the access log does not fill the disk, and the database keeps running",
            diagnosis="somebody floods the edge with long requests",
            injections=on_each_host(hosts, _flood_with_requests),
            hold_s=50.0,
            needs=("full_disk",),
            is_drill=True,
        ),
        Fault(
            name="nginx-certificate",
            title="make the edge of {hosts} serve an expired certificate",
            target="vip_standby",
            promise="clients are served by the holder of the floating address, whose certificate is good",
            diagnosis="the certificate of the edge on {hosts} has expired",
            injections=on_each_host(hosts, _expire_edge_certificate),
            codes=("E6",),
        ),
    )


def _hang_workers(host: str) -> Injection:
    inject, heal = shell_argv(_SIGNAL_WORKERS, "STOP", UNIT), shell_argv(_SIGNAL_WORKERS, "CONT", UNIT)
    evidence = Evidence(shell_argv(_PRINT_WORKER_STATES, UNIT), read_stopped_workers)
    return Injection(host, (inject,), (heal,), (evidence,))


def read_stopped_workers(output: Output) -> str:
    """Report the number of workers if all are stopped; otherwise ""."""
    states = output.stdout.split()
    are_all_stopped = bool(states) and set(states) == {"T"} and not output.exit_code
    return f"{len(states)} workers are stopped (state T)" if are_all_stopped else ""


def _break_config(host: str) -> Injection:
    evidence = Evidence(shell_argv(_TEST_CONFIG, UNIT), read_config_error)
    inject = (shell_argv(_BREAK_CONFIG, CONFIG), shell_argv(_RELOAD_ANYWAY, UNIT))
    return swap_file(host, CONFIG, inject, (reload_unit(UNIT),), evidence)


def read_config_error(output: Output) -> str:
    """Report that ``nginx -t`` rejects the injected line; otherwise ""."""
    return (
        "the file on disk is refused: no_such_word_of_a_drill" if "no_such_word_of_a_drill" in output.stdout else ""
    )


def _fill_log_disk(host: str) -> Injection:
    evidence = Evidence(("df", "--block-size=1", "--output=fstype,avail", _LOGS), read_full_log_disk)
    inject, heal = shell_argv(_MOUNT_FULL_DISK, _LOGS, UNIT), shell_argv(_UNMOUNT_FULL_DISK, _LOGS, UNIT)
    return Injection(host, (inject,), (heal,), (evidence,))


def read_full_log_disk(output: Output) -> str:
    """Describe the full log disk if ``df`` shows that the fault is in effect; otherwise return ""."""
    last_row = output.stdout.splitlines()[-1].split() if output.stdout else []
    return "0 bytes are left for logs" if output.exit_code == 0 and last_row == ["tmpfs", "0"] else ""


def _flood_with_requests(host: str) -> Injection:
    flood_argv = python_argv(_FLOOD, str(HTTPS_PORT))
    return fill_disk(host, _PREFILL_PERCENT, flood_argv, "flooded", "over 3,300 requests of 39 kB were sent")


def _expire_edge_certificate(host: str) -> Injection:
    return expire_certificate(host, CERTIFICATE, KEY, (reload_unit(UNIT),), f"127.0.0.1:{HTTPS_PORT}")
