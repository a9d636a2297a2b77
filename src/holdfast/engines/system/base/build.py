"""The parts (packages, files, units and steps) that every host gets before any engine is installed."""

import json
from dataclasses import replace

from holdfast.common.debian import Debian
from holdfast.config.options.ssh import Ssh
from holdfast.config.spec import Host
from holdfast.core.contract.context import Context
from holdfast.core.contract.memory_budget import CLAIMS_FILE, PROGRAM
from holdfast.core.contract.parts import (
    LAB_KEY,
    OWN_NAMES,
    Effect,
    File,
    Package,
    Part,
    Step,
    Unit,
    running_unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import NODE, launcher_file, program_part
from holdfast.core.contract.templates import render
from holdfast.engines import damaged_data
from holdfast.engines.memory_claims import memory_claims

RESERVE_PROGRAM = "/usr/local/lib/holdfast/base-reserve"
OPERATORS_PROGRAM, OPERATOR_KEYS_FILE = "/usr/local/lib/holdfast/base-operators", "/etc/holdfast/operators"
CHRONYD = "/usr/local/lib/holdfast/base-chronyd"
# The options with which Debian's chrony.service starts chronyd. From Debian 14 on, that unit expects chronyd to stay
# in the foreground.
CHRONYD_OPTIONS = {Debian.TRIXIE: "$DAEMON_OPTS", Debian.FORKY: "-n $DAEMON_OPTS"}
# Packages' maintainer scripts consult this before they start, stop or restart a service.
POLICY_SCRIPT = "/usr/sbin/policy-rc.d"
HOSTS_FILE, HOSTS_COPY = "/etc/hosts", "/etc/holdfast/hosts"
SSHD_CONFIG = "/etc/ssh/sshd_config.d/60-holdfast.conf"
JOURNAL_CONFIG, SYSCTL_CONFIG = "/etc/systemd/journald.conf.d/holdfast.conf", "/etc/sysctl.d/60-holdfast.conf"
PACKAGES = ("ca-certificates", "chrony", "curl", "distro-info-data", "openssl", "socat")
JOURNAL_UNIT, SYSCTL_UNIT, CLOCK_UNIT = "systemd-journald.service", "systemd-sysctl.service", "chrony.service"


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    return (
        *_update_policy_parts(),
        program_part(),
        replace(launcher_file(NODE), early=True),
        *_memory_parts(context),
        *(Package(name) for name in PACKAGES),
        *_hosts_file_parts(context.spec.hosts),
        *_clock_parts(context.spec.time_servers, context.spec.debian),
        # These units have no `Unit` part, because they belong to the system. We manage only their configuration.
        File(JOURNAL_CONFIG, render(__package__, "journald.conf.j2"), unit=JOURNAL_UNIT, effect=Effect.RESTART),
        File(SYSCTL_CONFIG, render(__package__, "sysctl.conf.j2"), unit=SYSCTL_UNIT, effect=Effect.RESTART),
        # A reload can kill a socket-activated sshd, so it is restarted instead. Open sessions survive a restart.
        File(SSHD_CONFIG, render(__package__, "sshd.conf.j2"), unit="ssh.service", effect=Effect.RESTART),
        *_operator_key_parts(context.spec.ssh),
        launcher_file(RESERVE_PROGRAM, "base reserve"),
        launcher_file(damaged_data.PROGRAM, "base put_aside"),
        Step("reserve emergency disk space", (RESERVE_PROGRAM, "settle"), (RESERVE_PROGRAM, "check")),
    )


def _update_policy_parts() -> tuple[Part, ...]:
    """Return the files that keep package updates from restarting services.

    An apply restarts the services instead, one member at a time.
    """
    return (
        File(POLICY_SCRIPT, render(__package__, "policy.sh.j2"), mode=0o755, early=True),
        File("/etc/needrestart/conf.d/holdfast.conf", render(__package__, "needrestart.conf.j2"), early=True),
        File("/etc/apt/apt.conf.d/90holdfast", render(__package__, "apt.conf.j2"), early=True),
    )


def _memory_parts(context: Context) -> tuple[Part, ...]:
    """Return the file that divides the host's memory among its layers, and the program that reads it.

    A change restarts nothing: engines read the file when they start.
    """
    claims = json.dumps(memory_claims(context.spec, context.host.name), indent=2) + "\n"
    return (File(CLAIMS_FILE, claims, early=True), launcher_file(PROGRAM, "host memory"))


def _operator_key_parts(ssh: Ssh) -> tuple[Part, ...]:
    if not ssh.operators:
        return ()
    keys = "".join(f"{key} {name}\n" for name, key in ssh.operators.items())
    return (
        File(OPERATOR_KEYS_FILE, keys + value_mark(LAB_KEY)),
        launcher_file(OPERATORS_PROGRAM, "base operators"),
        Step(
            f"allow only the SSH keys of {', '.join(ssh.operators)}",
            (OPERATORS_PROGRAM, "settle", ssh.user, OPERATOR_KEYS_FILE),
            (OPERATORS_PROGRAM, "check", ssh.user, OPERATOR_KEYS_FILE),
        ),
    )


def _hosts_file_parts(hosts: tuple[Host, ...]) -> tuple[Part, ...]:
    """Return /etc/hosts, a copy of it, and the unit that restores /etc/hosts from that copy at each boot."""
    text = render(__package__, "hosts.j2", hosts=hosts, own=value_mark(OWN_NAMES))
    unit = render(__package__, "hosts.service.j2", hosts=HOSTS_FILE, copy=HOSTS_COPY)
    return (File(HOSTS_COPY, text), File(HOSTS_FILE, text), *running_unit("holdfast-hosts.service", unit))


def _clock_parts(servers: tuple[str, ...], debian: Debian) -> tuple[Part, ...]:
    drop_in = render(__package__, "chrony.conf.j2", chronyd=CHRONYD, options=CHRONYD_OPTIONS[debian])
    sources = render(__package__, "chrony.sources.j2", servers=servers)
    return (
        File("/etc/chrony/sources.d/holdfast.sources", sources, unit=CLOCK_UNIT, effect=Effect.RESTART),
        File(CHRONYD, render(__package__, "chronyd.sh.j2"), mode=0o755, unit=CLOCK_UNIT, effect=Effect.RESTART),
        systemd_drop_in(CLOCK_UNIT, drop_in),
        Unit(CLOCK_UNIT),
    )
