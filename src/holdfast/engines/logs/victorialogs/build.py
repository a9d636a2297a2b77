"""Build the log server. It is compiled from Debian's source package, because Debian ships no executable."""

import json
from collections.abc import Iterable
from hashlib import sha256

from holdfast.common.debian import Debian
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.hooks.history import History
from holdfast.core.contract.hooks.logs import LogIntakeTerms
from holdfast.core.contract.kinds import KeptFilesTerms, LogStoreTerms
from holdfast.core.contract.parts import Directory, File, Package, Part, Secret, Step, User, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, NODE, code_digest_file, launcher_file
from holdfast.core.contract.templates import read_table, render
from holdfast.engines.damaged_data import quarantine_setting
from holdfast.engines.logs.victorialogs.spec import LogsOptions

# Hosts send their lines to the intake, `service/intake.py`.
PORT, INTAKE_PORT = 9428, 9429
NAME = "victorialogs"
FOLDER = f"/etc/{NAME}"
EXECUTABLE, MAINTENANCE_PROGRAM = f"{LIBRARY}/victoria-logs", f"{LIBRARY}/{NAME}-upkeep"
UNIT, TIMER, MAINTENANCE_UNIT = f"{NAME}.service", f"{NAME}-upkeep.timer", f"{NAME}-upkeep.service"
INTAKE_UNIT = f"{NAME}-intake.service"
# The archive has one compressed file for each hour.
ARCHIVE = f"/var/lib/{NAME}-archive"
# The server's live data, with one folder for each day.
PARTITIONS = f"/var/lib/{NAME}/partitions"
LOGIN, PASSWORD_SECRET = "holdfast", "logs/password"
# Compiling takes a minute on two processors, and longer on a small, busy server.
BUILD_TIMEOUT_S = 1800.0


def declare(spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Offer log storage to every host. Each of the two log servers needs the other, to fetch missing lines."""
    store = Offer(LogStoreTerms(path="", user=LOGIN, secret=PASSWORD_SECRET), PORT)
    intake = Offer(LogIntakeTerms(user=LOGIN, secret=PASSWORD_SECRET), INTAKE_PORT)
    archive = Offer(KeptFilesTerms(layer.name, folders=(ARCHIVE,), user=NAME), PORT)
    offers = (store, intake, archive) if is_archived(spec) else (store, intake)
    return Declaration(offers, needs=(Need("log-store", starts_first=False),))


def is_archived(spec: Spec) -> bool:
    """Return whether the cluster has backups. The log lines of each past hour are then archived in a file."""
    return bool(spec.of_kind("backup"))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one server."""
    host = context.host
    curl_config = render(__package__, "curl.j2", folder=FOLDER, login=LOGIN, password=value_mark(PASSWORD_SECRET))
    return (
        User(NAME),
        Directory(FOLDER),
        Directory(f"{FOLDER}/tls"),
        # The server rereads its certificates every second, so a change needs no restart.
        File(f"{FOLDER}/tls/ca.crt", value_mark("pki/ca.crt")),
        File(f"{FOLDER}/tls/host.crt", value_mark(f"pki/host/{host.name}.crt")),
        File.private(f"{FOLDER}/tls/host.key", value_mark(f"pki/host/{host.name}.key"), NAME),
        Secret(PASSWORD_SECRET, length=48),
        File.private(f"{FOLDER}/password", value_mark(PASSWORD_SECRET), NAME),
        File.private(f"{FOLDER}/curl", curl_config, NAME),
        _compile_step(context.spec.debian),
        *running_unit(UNIT, _render_unit(context)),
        *_maintenance_parts(context),
        *_intake_parts(host),
    )


def _intake_parts(host: Host) -> Iterable[Part]:
    service = render(
        __package__, "intake.service.j2", name=NAME, node=NODE, folder=FOLDER, address=host.address, port=INTAKE_PORT
    )
    yield code_digest_file(INTAKE_UNIT, f"{NAME} intake")
    yield from running_unit(INTAKE_UNIT, service)


def _compile_step(debian: Debian) -> Step:
    """Return the step that compiles the server.

    Debian 14's source package no longer has the log server, so the build uses packages of Debian 13 there.
    `pinned_packages.txt` lists each of them, with its SHA-256 and its path in Debian's archive.
    """
    pinned_packages = read_table(__package__, "pinned_packages") if debian >= Debian.FORKY else ()
    pin_digest = sha256("\n".join(pinned_packages).encode()).hexdigest()
    script, check_script = (
        render(__package__, name, server=EXECUTABLE, pinned_packages=pinned_packages, pin_digest=pin_digest)
        for name in ("build.sh.j2", "built.sh.j2")
    )
    return Step(
        "VictoriaLogs",
        ("sh", "-c", script),
        ("sh", "-c", check_script),
        timeout_s=BUILD_TIMEOUT_S,
        needs_only_packages=True,
    )


def _render_unit(context: Context) -> str:
    options = LogsOptions.of(context.layer)
    return render(
        __package__,
        "server.service.j2",
        server=EXECUTABLE,
        before=quarantine_setting(UNIT, user=NAME, folder=PARTITIONS, error_pattern="FATAL|panic"),
        name=NAME,
        address=context.host.address,
        port=PORT,
        folder=FOLDER,
        login=LOGIN,
        keep=options.keep,
        room=options.room.upper(),
    )


def _maintenance_parts(context: Context) -> Iterable[Part]:
    """Yield the parts of the timer that fetches missing lines from the other server and archives them."""
    options, log_servers = LogsOptions.of(context.layer), context.bindings_of(LogStoreTerms)
    quota_bytes = options.quota_gb * 10**9
    archive = {"folder": ARCHIVE, "days": int(options.archive.removesuffix("d")), "room_bytes": quota_bytes}
    settings = {
        "own": f"{context.host.name}:{PORT}",
        "others": [f"{server.host.name}:{PORT}" for server in log_servers if server.host != context.host],
        "archive": archive if is_archived(context.spec) else None,
    }
    yield Package("python3")
    yield Directory(ARCHIVE, NAME, NAME, 0o700)
    yield File(f"{FOLDER}/upkeep.json", json.dumps(settings, indent=1) + "\n")
    yield launcher_file(MAINTENANCE_PROGRAM, "victorialogs upkeep")
    service = render(
        __package__, "upkeep.service.j2", program=MAINTENANCE_PROGRAM, name=NAME, folder=FOLDER, lock=ARCHIVE
    )
    yield File(f"/etc/systemd/system/{MAINTENANCE_UNIT}", service)
    timer = render(__package__, "upkeep.timer.j2")
    yield from running_unit(TIMER, timer)


def history(context: Context) -> History:
    """Describe how the logs are transferred when the log server moves to another host.

    The archive is copied as files. The live lines are *backfilled*: the old server sends those that the new one
    lacks. Copying them as files would duplicate lines, because hosts also send their journals to a new server.
    If the old server dies first, the new one loads the archive instead.
    """
    # flock waits for any backfill left running by an interrupted apply.
    locked = ("runuser", "-u", NAME, "--", "flock", ARCHIVE)
    salvage = (*locked, MAINTENANCE_PROGRAM, FOLDER, LogsOptions.of(context.layer).keep.removesuffix("d"))
    return History(
        ARCHIVE,
        user=NAME,
        files=("[0-9]*", "[0-9]*/*.gz"),
        lock=ARCHIVE,
        backfill_argv=(*locked, MAINTENANCE_PROGRAM, FOLDER, f"{context.host.name}:{PORT}"),
        salvage_argv=salvage if is_archived(context.spec) else (),
    )
