"""Weaknesses of an application that can be found in its options, before it runs."""

import re
from collections.abc import Iterator

from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import quote_input
from holdfast.config.options.folders import is_system_path
from holdfast.config.options.storage import BackupOptions
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.core.contract.sql import database_account
from holdfast.engines.app.command_check import command_weaknesses
from holdfast.engines.app.environment import REFERENCE
from holdfast.engines.app.instance import TAKEOVER_S
from holdfast.engines.app.spec import NO_DATABASE, AppOptions, listen_port_of
from holdfast.engines.app.volumes import volume_weaknesses

_DEBUG_MODE_HARM = "this is for development: error pages may show code and secrets to visitors"
_SQLITE_HARM = "each host would have an SQLite database of its own"
_USE_CLUSTER_URLS = "have the application read DATABASE_URL or CACHE_URL"
# Each entry has a pattern for an environment variable (NAME=value), the harm that it does, and the remedy.
_VARIABLE_MISTAKES = (
    (r"((APP|DJANGO|FLASK|WP)_)?DEBUG=(1|on|true|yes)", _DEBUG_MODE_HARM, "set it to false"),
    (r"(APP|FLASK|NODE|RACK|RAILS|ASPNETCORE)_ENV\w*=(dev\w*|local)", _DEBUG_MODE_HARM, "set it to production"),
    (
        r"(NODE_TLS_REJECT_UNAUTHORIZED|PYTHONHTTPSVERIFY)=0|PGSSLMODE=disable",
        "this switches TLS off, or disables the verification of certificates",
        "remove it",
    ),
    (r"PHP_CHILDREN=[12]", "a slow request or two would block the whole site on that server", "remove it"),
    (r"PHP_CHILDREN=\d{4,}", "this many PHP processes can exhaust the server's memory", "remove it"),
    (
        r"\w+=(?!http|ws|smtp)[\w+:]+://([^/]*@)?(localhost|127\.0\.0\.1)(:(3306|5432|6379))?(/.*)?",
        "the cluster's databases and caches do not answer at this address, or with this login",
        _USE_CLUSTER_URLS,
    ),
    (
        r"\w+=(.*[:/@])?\$\{?(?-i:[A-Z_]{3,})\}?([:/@].*)?",
        "variables are not expanded here: the application gets the text as it is",
        "write the literal value, or use @@NAME@@ to refer to a secret or one of Holdfast's variables",
    ),
    (r"HOST=(localhost|127\.0\.0\.1|::1)", "the edge cannot reach a program listening on localhost", "remove it"),
    (
        r"PATH=(?!(.*:)?(/usr)?/bin(:|$)|.*\$).*",
        "system programs are not found with this PATH",
        "add :/usr/bin to it",
    ),
)
_MULTI_HOST_MISTAKES = ((r"\w+=sqlite3?(:.*)?", _SQLITE_HARM, "use the cluster's database"),)
_PROVIDER_SECRET = re.compile(r"(AWS|MAILGUN|OPENAI|PAYPAL|SENDGRID|SENTRY|SMTP|STRIPE|TWILIO)_\w+")
# Matches the folders in /etc that configure the server itself.
_SYSTEM_SETTINGS = re.compile(
    r"apparmor|apt|chrony|dbus-1|default|dpkg|holdfast|netplan|network|polkit-1|security|ss[hl]|systemd|udev|wireguard"
    r"|cron\..*|.*\.d"
)
_DATABASE_VARIABLES = ("DB_HOST", "DB_NAME", "DB_PASSWORD", "DB_PORT", "DB_SSL_CA", "DB_USER")


# The option that has a weakness, the harm, and the remedy.
OptionWeakness = tuple[str, str, str]


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Yield the weaknesses of an application's commands, variables, folders and placement."""
    yield from command_weaknesses(layer)
    options, location = AppOptions.of(layer), f"layers.{layer.name}"
    for check in (_check_environment, _check_files, _check_settings, _check_image_tag, volume_weaknesses):
        for option, harm, remedy in check(spec, layer):
            yield Finding(harm, f"{location}.{option}", remedy)
    if options.mail == "catch":
        harm = "the application's mail never leaves the host"
        yield Finding(harm, f"{location}.mail", "remove `mail: catch` to go live", Severity.LOW)
    for name, job in options.schedule.items():
        if re.search(r"(^|[ ,])0?[0-3]:\d+(:\d+)? [A-Z]\w+/", job.at):
            note = "if the clocks change at this time, the job still runs once: in spring, right after the change"
            yield Finding(note, f"{location}.schedule.{name}.at", "for equal intervals, use UTC", Severity.LOW)
    yield from _check_redundancy(spec, layer)
    yield from _check_restore_queries(spec)


def is_for_development(name: str, value: str) -> bool:
    """Return whether a variable switches on a framework's debug mode."""
    patterns = (pattern for pattern, harm, _ in _VARIABLE_MISTAKES if harm == _DEBUG_MODE_HARM)
    return any(re.fullmatch(pattern, f"{name}={value}", re.IGNORECASE) for pattern in patterns)


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage that results when some of the application's hosts are lost.

    Any remaining host can serve visitors, but files that are not shared are lost with their host.
    """
    options = AppOptions.of(context.layer)
    if not loss.surviving_hosts or (options.single and "lock" in loss.missing_kinds):
        has_others = len(context.spec.of_kind("app")) > 1
        effect = f"application {context.layer.name} does not answer" if has_others else "no application answers"
        return Outage(UNTIL_REPAIRED, effect)
    has_local_files = len(options.shared_files(context.spec)) < len(options.kept_folders)
    if has_local_files and len(loss.surviving_hosts) < len(context.peers):
        return Outage(
            UNTIL_REPAIRED,
            "files that are not shared are missing",
            data_loss="files not yet backed up",
            impact=Impact.UPLOADS,
        )
    if options.single and len(loss.surviving_hosts) < len(context.peers):
        return Outage(TAKEOVER_S, f"application {context.layer.name} may have to start on another host")
    return NO_OUTAGE


def _check_image_tag(_spec: Spec, layer: Layer) -> Iterator[OptionWeakness]:
    """Report an image without a version tag. An image name is pulled only once, so such an image is never updated."""
    options = AppOptions.of(layer)
    name, _, version = options.image.rpartition("/")[2].partition(":")
    if name and not options.source and "@" not in name and version in ("", "latest"):
        harm = (
            f"{quote_input(options.image)} has no version tag: it is fetched once, and a newer one is never noticed"
        )
        yield "image", harm, "give each release a version tag of its own"


def _check_environment(spec: Spec, layer: Layer) -> Iterator[OptionWeakness]:
    options = AppOptions.of(layer)
    runs_on_several_hosts = len(layer.hosts) > 1 and not options.single
    mistakes = _VARIABLE_MISTAKES + _MULTI_HOST_MISTAKES if runs_on_several_hosts else _VARIABLE_MISTAKES
    for name, value in options.environment.items():
        for pattern, harm, remedy in mistakes:
            # `refusals.py` refuses an SQLite database on a shared volume.
            if harm == _SQLITE_HARM and "shared" in options.volumes.values():
                continue
            if re.fullmatch(pattern, f"{name}={value}", re.IGNORECASE):
                yield f"environment.{name}", harm, remedy
    port = options.environment.get("PORT", "")
    uses_port_reference = any("@@PORT@@" in text for text in options.environment.values())
    is_port_configured = options.php or options.port or uses_port_reference
    if port.isdecimal() and port != str(listen_port_of(layer)) and not is_port_configured:
        harm = f"setting PORT does not change the routing: requests still go to port {listen_port_of(layer)}"
        yield "environment.PORT", harm, "set `port` to the port that the program listens on"
    for name in filter(_PROVIDER_SECRET.fullmatch, options.secrets):
        harm = f"this generates a random {name}, which your provider will not accept"
        yield "secrets", harm, f"remove it, and run holdfast secret set {name} --app {layer.name}"
    if spec.of_kind("database") and options.database != NO_DATABASE:
        literal_names = tuple(name for name, text in options.environment.items() if not REFERENCE.search(text))
        for option, names in (("environment", literal_names), ("secrets", options.secrets)):
            if overridden_names := ", ".join(name for name in _DATABASE_VARIABLES if name in names):
                harm = f"this replaces the cluster's {overridden_names}: the application may not reach its database"
                yield option, harm, f"remove {overridden_names}; for a database elsewhere, add `database: none`"


def _check_files(spec: Spec, layer: Layer) -> Iterator[OptionWeakness]:
    options = AppOptions.of(layer)
    if options.files and not spec.of_kind("backup"):
        yield "files", "these files have no backup", "remove `backup: false`"
    for folder in options.files:
        if re.search(r"\.(db|sqlite3?|env|json|log|php|ya?ml)$", folder):
            harm = f"{folder} looks like a file, but would be created as a folder"
            yield "files", harm, "name folders only; keep data in the database"
        if folder != "." and f"{options.php}/".startswith(f"{folder}/"):
            harm = f"the whole site is in {folder}, and no PHP file may run in a folder listed in `files`"
            yield "files", harm, f"name only folders such as {options.php}/uploads"


def _check_settings(_spec: Spec, layer: Layer) -> Iterator[OptionWeakness]:
    """Report ``settings`` that configure the server itself, or that copy a system file of the operator's computer."""
    options = AppOptions.of(layer)
    for path, local_file in options.settings.items():
        if not options.image and _SYSTEM_SETTINGS.fullmatch(path.split("/")[2]):
            harm = f"{path} configures the server itself: a mistake can lock you out, or give others root access"
            yield "settings", harm, "name only the application's own files, below /etc/NAME"
        if is_system_path(local_file):
            harm = f"this computer's {local_file} is copied to the servers"
            yield "settings", harm, "name a file beside the cluster file"


def _check_restore_queries(spec: Spec) -> Iterator[Finding]:
    """Report restore-test queries for a database that no application has: the test would skip them."""
    database_names = sorted(database_account(app.name) for app in spec.of_kind("app"))
    for layer in spec.of_kind("backup"):
        for name in BackupOptions.of(layer).check:
            if name not in database_names:
                cause = f"no application has a database called {quote_input(name)}"
                message = f"{cause}: the restore test may never run this query"
                yield Finding(message, f"layers.{layer.name}.check", f"write one of {', '.join(database_names)}")


def _check_redundancy(spec: Spec, layer: Layer) -> Iterator[Finding]:
    hosts, zones = layer.hosts, {spec.host(name).zone for name in layer.hosts}
    if len(hosts) == 1:
        subject = f"application {layer.name}" if len(spec.of_kind(layer.kind)) > 1 else "the application"
        options, remedy = AppOptions.of(layer), "add a second host"
        if local_folders := [folder for folder in options.kept_folders if folder not in options.shared_files(spec)]:
            remedy += f", but share {', '.join(local_folders)} first: each host would have different files"
        yield Finding(f"one host runs {subject}: losing it stops the application", hosts[0], remedy)
    elif len(zones) == 1:
        message = f"all application hosts share zone {zones.pop()}: losing it stops the application"
        yield Finding(message, ", ".join(hosts), "put one of them into another zone")
