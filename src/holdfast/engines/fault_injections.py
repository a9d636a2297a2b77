"""Fault injections for any engine, run over SSH: kill, hang or stop a unit, swap a file, drop packets.

The functions run nothing: they return commands. The commands that heal (undo) a fault are safe to run at any time,
and more than once. Each injection also has *evidence*: a command whose output shows that the fault has taken effect.
"""

import json
from collections.abc import Callable, Container

from holdfast.common.quoting import shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Argv, Evidence, Hypervisor, Injection, Targets
from holdfast.core.contract.probes import Output

InjectionFactory = Callable[[Targets, Hypervisor | None], tuple[Injection, ...]]
# The command that prints the journal of the current fault. Entries older than 20 s belong to another drill.
_RECENT_JOURNAL = ("journalctl", "--quiet", "--no-pager", "--output=cat", "--since=-20s")
# Prints the state letter of a unit's processes. Arguments: the unit, and "main" or "all".
_PRINT_PROCESS_STATES = """
group=$(systemctl show --property=ControlGroup --value "$1")
main=$(systemctl show --property=MainPID --value "$1")
[ -n "$group" ] || exit 1
if [ "$2" = main ]; then echo "$main"; else cat "/sys/fs/cgroup$group/cgroup.procs"; fi | while read -r pid; do
    sed -n 's/^State:[[:space:]]*\\([A-Za-z]\\).*/\\1/p' "/proc/$pid/status"
done
"""
_RESUME_PROCESSES = """
case "$(systemctl show --property=ActiveState --value "$1")" in inactive | failed) exit 0 ;; esac
systemctl kill --kill-whom="$2" --signal=SIGCONT "$1"
"""
_STOP_TRANSIENT = """
systemctl stop "$1" 2>/dev/null
! systemctl --quiet is-active "$1"
"""
_SAVE_FILE = """
set -eu
[ -e "$1.before-drill" ] || cp -p "$1" "$1.before-drill"
"""
_RESTORE_FILE = """
set -eu
[ -e "$1.before-drill" ] || exit 0
cat "$1.before-drill" > "$1"
rm "$1.before-drill"
"""
# The expired certificate has the original's names and key. It is self-signed, because servers lack the CA's key.
_EXPIRE_CERT = """
set -eu
fresh=$(openssl x509 -in "$1.before-drill" -signkey "$2" -not_before 20240101000000Z -not_after 20240102000000Z)
printf '%s\\n' "$fresh" > "$1"
"""
_CHECK_SERVED_CERTIFICATE = """
address=$1
shift
openssl s_client -connect "$address" "$@" < /dev/null 2> /dev/null | openssl x509 -noout -checkend 0 -enddate
"""
_FLOOD_UNIT = "holdfast-drill-flood.service"
_FLOOD_OUTPUT = "/run/holdfast-flood"
# A file that only takes up space, to make the disk nearly full.
_FILLER_FILE = "/var/lib/holdfast-ballast"
# An engine must refuse writes when disk usage reaches a limit. A drill first fills the disk to this many percentage
# points below that limit, and then floods the engine with writes. The margin is small, because on a busy host the
# writes may take longer than the whole drill to fill one percent.
HEADROOM_PERCENT = 0.2
# Arguments: the path of the file, and the disk usage to reach, in percent.
_CREATE_FILLER_FILE = """
set -eu
length=$(df -B1 --output=used,avail /var/lib | awk -v to="$2" 'END { printf "%.0f", ($1 + $2) * to / 100 - $1 }')
[ "$length" -le 0 ] || fallocate --length "$length" "$1"
"""
# Prints the disk usage in percent, provided that the file $1 contains the text $2.
_CHECK_FLOOD = """
grep -qF "$2" "$1" && df --output=pcent /var/lib | tr -dc 0-9
"""


def kill_unit(host: str, unit: str, *, whom: str = "all") -> Injection:
    """Kill a unit's processes with SIGKILL; with ``whom="main"``, only its main process."""
    inject = ("systemctl", "kill", f"--kill-whom={whom}", "--signal=SIGKILL", unit)
    return Injection(
        host, (inject,), (), (_journal_evidence(unit, "status=9/KILL", f"{unit} was killed by signal 9"),)
    )


def restart_unit(host: str, unit: str) -> Injection:
    """Restart a unit as an operator would."""
    inject = ("systemctl", "restart", "--no-block", unit)
    # "Stopp" matches both "Stopping" and "Stopped" in the journal.
    return Injection(host, (inject,), (), (_journal_evidence(unit, "Stopp", f"{unit} was stopped for its restart"),))


def hang_unit(host: str, unit: str, *, whom: str = "all") -> Injection:
    """Freeze a unit's processes with SIGSTOP; their ports and connections stay open."""

    def read_evidence(output: Output) -> str:
        # Zombies (state Z) have already exited, so they cannot be stopped.
        states = [state for state in output.stdout.split() if state != "Z"]
        are_all_stopped = set(states) == {"T"} and not output.exit_code
        return f"{len(states)} processes of {unit} are stopped (state T)" if are_all_stopped else ""

    inject = ("systemctl", "kill", f"--kill-whom={whom}", "--signal=SIGSTOP", unit)
    evidence = Evidence(shell_argv(_PRINT_PROCESS_STATES, unit, whom), read_evidence)
    return Injection(host, (inject,), (shell_argv(_RESUME_PROCESSES, unit, whom),), (evidence,))


def keep_down(host: str, unit: str) -> Injection:
    """Kill a unit and keep it from starting again until it is healed."""

    def read_evidence(output: Output) -> str:
        state = output.stdout.strip()
        return f"{unit} is {state}" if state in ("inactive", "failed") and not output.exit_code else ""

    kill = ("systemctl", "kill", "--kill-whom=all", "--signal=SIGKILL", unit)
    # No --no-block: a unit that systemd was just restarting must be stopped when the command returns.
    stop = ("systemctl", "stop", unit)
    start = ("systemctl", "start", "--no-block", unit)
    evidence = Evidence(("systemctl", "show", "--property=ActiveState", "--value", unit), read_evidence)
    return Injection(host, (kill, stop), (start,), (evidence,))


def run_transient_unit(host: str, unit: str, options: tuple[str, ...], argv: Argv, evidence: Evidence) -> Injection:
    """Run a program in a transient unit until the fault is healed."""
    start = ("systemd-run", "--quiet", "--collect", f"--unit={unit}", *options, "--", *argv)
    return Injection(host, (start,), (shell_argv(_STOP_TRANSIENT, unit),), (evidence,))


def fill_disk(
    host: str, percent: float, argv: Argv, marker: str, description: str, *after_healing: Argv
) -> Injection:
    """Fill a host's disk to ``percent``, and run ``argv``, a program that tries to fill the rest.

    The fault has worked once the program prints ``marker``; the drill then reports ``description``.
    ``after_healing`` are commands to run once the disk space has been freed.
    """

    def read_evidence(output: Output) -> str:
        return "" if output.exit_code else f"{description}, and the disk of {host} is {int(output.stdout)} % full"

    options = (f"--property=StandardOutput=truncate:{_FLOOD_OUTPUT}", "--property=Nice=10")
    flood = run_transient_unit(
        host, _FLOOD_UNIT, options, argv, Evidence(shell_argv(_CHECK_FLOOD, _FLOOD_OUTPUT, marker), read_evidence)
    )
    inject = (shell_argv(_CREATE_FILLER_FILE, _FILLER_FILE, str(percent)), *flood.inject)
    return Injection(
        host, inject, (*flood.heal, ("rm", "--force", _FILLER_FILE, _FLOOD_OUTPUT), *after_healing), flood.evidence
    )


def reload_unit(unit: str) -> Argv:
    """Return the command that reloads or restarts a unit, if the unit is running."""
    return ("systemctl", "try-reload-or-restart", unit)


def swap_file(
    host: str, path: str, change_commands: tuple[Argv, ...], after_healing: tuple[Argv, ...], evidence: Evidence
) -> Injection:
    """Save a file as ``PATH.before-drill``, and then run ``change_commands``.

    Healing restores the file, and then runs the commands ``after_healing``.
    """
    return Injection(
        host,
        (shell_argv(_SAVE_FILE, path), *change_commands),
        (shell_argv(_RESTORE_FILE, path), *after_healing),
        (evidence,),
    )


def expire_certificate(
    host: str, path: str, key: str, reload_commands: tuple[Argv, ...], *client_args: str
) -> Injection:
    """Replace a certificate with an expired one, and run ``reload_commands``.

    ``client_args`` are the address at which the certificate is served, followed by options for ``openssl s_client``.
    """

    def read_evidence(output: Output) -> str:
        _, separator, date = output.stdout.partition("notAfter=")
        is_expired = bool(separator) and output.exit_code == 1
        return f"{client_args[0]} shows a certificate that expired on {date.splitlines()[0]}" if is_expired else ""

    evidence = Evidence(shell_argv(_CHECK_SERVED_CERTIFICATE, *client_args), read_evidence)
    return swap_file(host, path, (shell_argv(_EXPIRE_CERT, path, key), *reload_commands), reload_commands, evidence)


def drop_packets(host: str, tag: str, incoming: tuple[str, ...], outgoing: tuple[str, ...]) -> Injection:
    """Drop packets in a host's kernel, with nft rules that precede all others.

    ``incoming`` and ``outgoing`` are the rules, in nft's syntax. Every rule that drops packets must have a counter,
    because the counters are the evidence. ``tag`` is part of the nft table's name, so that two injections do not
    collide.
    """
    table = f"holdfast_drill_{tag}"
    chains = "".join(
        _format_chain(hook, rules) for hook, rules in (("input", incoming), ("output", outgoing)) if rules
    )
    inject = ("nft", f"{_delete_table_script(table)}; table inet {table} {{ {chains} }};")
    return Injection(host, (inject,), (("nft", _delete_table_script(table)),), (dropped_packets_evidence(table),))


def dropped_packets_evidence(table: str) -> Evidence:
    """Return the evidence that an nft table has dropped packets."""
    return Evidence(("nft", "--json", "list", "table", "inet", table), read_dropped_packets)


def _format_chain(hook: str, rules: tuple[str, ...]) -> str:
    # With priority -300, the chain runs before connection tracking, and therefore before all other rules.
    return f"chain {hook} {{ type filter hook {hook} priority -300; policy accept; {'; '.join(rules)}; }}; "


def _delete_table_script(table: str) -> str:
    # The table is added first, so that deleting it succeeds even if it did not exist.
    return f"add table inet {table}; delete table inet {table}"


def read_dropped_packets(output: Output) -> str:
    """Report the total of the packet counters in ``nft --json list table``; "" if no packet was dropped."""
    if output.exit_code:
        return ""
    rules = [item["rule"] for item in json.loads(output.stdout)["nftables"] if "rule" in item]
    statements = [statement for rule in rules for statement in rule["expr"]]
    packet_count = sum(statement["counter"]["packets"] for statement in statements if "counter" in statement)
    return f"{packet_count:,} packets dropped" if packet_count else ""


def expect_output(marker: str, description: str) -> Callable[[Output], str]:
    """Return an evidence reader that reports ``description`` if the command succeeded and printed ``marker``."""
    return lambda output: description if output.exit_code == 0 and marker in output.stdout else ""


def recent_journal_command(unit: str) -> Argv:
    """Return the command that prints what a unit has logged since the current fault was injected."""
    return (*_RECENT_JOURNAL, f"--unit={unit}")


def _journal_evidence(unit: str, marker: str, description: str) -> Evidence:
    return Evidence((*_RECENT_JOURNAL, "_PID=1", f"UNIT={unit}"), expect_output(marker, description))


def on_each_host(hosts: Container[str], make_injection: Callable[[str], Injection]) -> InjectionFactory:
    """Return a function that builds an injection for every target host in ``hosts``."""
    return lambda targets, _hypervisor: tuple(make_injection(host) for host in targets.hosts if host in hosts)


def on_each_member(contexts: dict[str, Context], make_injection: Callable[[Context], Injection]) -> InjectionFactory:
    """Return a function that builds an injection for every target host that is a key of ``contexts``."""
    return on_each_host(contexts, lambda host: make_injection(contexts[host]))
