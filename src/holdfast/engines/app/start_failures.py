"""Tell the likely cause of a failed start from the application's last lines, and what to add to the cluster file."""

import posixpath
import re
from collections.abc import Sequence

from holdfast.core.contract.context import Context
from holdfast.engines.app.environment import environment_variables
from holdfast.engines.app.spec import AppOptions, app_data_dir, listen_port_of, web_unit

# Prints the listening sockets of a unit's processes, also inside a container. pasta only forwards ports.
_LIST_SOCKETS = """
for pid in $(cat "/sys/fs/cgroup$(systemctl show --property=ControlGroup --value "$0")/cgroup.procs"); do
    nsenter --target="$pid" --net ss --no-header --listening --tcp --numeric --processes | grep "pid=$pid,"
done | grep -v '"pasta'
"""
_SOCKET = re.compile(r"^LISTEN +\d+ +\d+ +(\S+):(\d+) ", re.MULTILINE)
_LOOPBACK = re.compile(r"127\.|\[::1\]|\[::ffff:127\.")
# The wordings of Python, Django, Ruby, Prisma, Spring, Phoenix, Go libraries and shells. NAME is the variable.
_MISSING_VARIABLE = re.compile(
    "|".join(
        (
            r"(?:KeyError: '|key not found: \"|resolve placeholder '|required key |Set the )NAME",
            r"(?i:missing|required|not found|not set)\W+(?i:\w+ )?(?i:env\w* )(?i:var\w*)?\W*NAME",
            r"(?i:variable not found): NAME|Configuration key \"NAME\" does not exist",
            r"NAME\W* (?i:(?:env\w* var\w* |setting )?(?:is |must )?(?:not (?:set|defined|found|be empty)|missing))",
            r"NAME\W* (?i:(?:env\w* var\w* )?(?:is required|must be set))",
            r"NAME: (?:parameter not set|unbound variable)",
            r"Missing `(secret_key_base)`",
        )
    ).replace("NAME", r"\b([A-Z][A-Z0-9]*(?:_[A-Z0-9]+)+)\b")
)
_GENERATED_SECRET = re.compile(
    r"(\w+_)?SECRET_KEY_BASE|((DJANGO|FLASK)_)?SECRET_KEY|(SESSION|JWT|(NEXT)?AUTH)_SECRET"
)
_NOT_WRITABLE = re.compile(r"(?i)read-only file system|permission denied")
# In the error's line: a path in quotes, the one that ends Ruby's message, an absolute one, or Java's.
_PATH = re.compile(r"""(?<!\w)['"]([\w./-]+)['"]$| - ([\w./-]+)|[ (](/[\w./-]+)(?:: |\))| ([\w./-]+) \([RP]""")
_REFUSED = r"^(?=.*(refused|can't (connect|reach)|no such file|cannot assign)).*"
_UNKNOWN_HOST = r"^(?=.*(ENOTFOUND|EAI_AGAIN|translate host name|name or service not known|no such host)).*"
_OTHER_DATABASE = re.compile(
    rf"(?i){_REFUSED}\b(5432|3306|mysqld\.sock)\b|{_UNKNOWN_HOST}[ \"'](db|database|postgres\w*|mysql|mariadb)\b"
)
_OTHER_CACHE = re.compile(rf"(?i){_REFUSED}\b6379\b|{_UNKNOWN_HOST}[ \"'](redis|valkey|cache)\b")
# A pattern of one line, the cause, and the option that removes it.
_CAUSES = (
    (
        r"self.signed certificate in certificate chain|unable to verify the first certificate",
        "it does not trust the cluster's certificates",
        "environment: {NODE_EXTRA_CA_CERTS: /etc/holdfast/ca.crt}",
    ),
    (
        r"pg_hba\.conf .*(no encryption|SSL off)|insecure transport are prohibited",
        "it connects to the database without TLS",
        "database_tls: false",
    ),
    (r"unexpected keyword argument 'ssl-ca'", "its driver takes no CA from the URL", "database_tls: false"),
    (
        r"switching to encrypted communication \[\w+://127\.0\.0\.1:|Invalid option\(s\) .ssl_ca_certs",
        "its client for the cache takes no CA from the URL",
        "cache_tls: false",
    ),
    (r"postgres\.E005", "its settings expect a URL that begins with postgres://", "database_scheme: postgres"),
    (r"sqlalchemy\.dialects:postgres$", "SQLAlchemy does not know postgres://", "database_scheme: postgresql"),
    (
        r"relation \S+ does not exist|Table \S+ doesn't exist|The table \S+ does not exist|PendingMigrationError",
        "the database lacks its tables",
        "before_release: THE COMMAND THAT MIGRATES",
    ),
)


def list_sockets_command(context: Context) -> tuple[str, ...]:
    """Return the command whose output tells `explain_failure` where the web server listens."""
    return ("sh", "-c", _LIST_SOCKETS, web_unit(context.layer))


def explain_failure(context: Context, lines: Sequence[str]) -> str:
    """Return the likely cause with its remedy, or "". ``lines`` are the application's output, oldest first."""
    if cause := _explain_port(context, "\n".join(lines)):
        return cause
    # Programs warn about optional settings and services, and then carry on.
    for line in (line for line in reversed(lines) if "warn" not in line.lower()):
        for explain in (_explain_variable, _explain_connection, _explain_folder):
            if cause := explain(context, line.strip()):
                return cause
    return ""


def _advise(context: Context, cause: str, option: str) -> str:
    return f"{cause}; add to the layer {context.layer.name}: `{option}`"


def _explain_port(context: Context, text: str) -> str:
    options, expected_port = AppOptions.of(context.layer), listen_port_of(context.layer)
    sockets = [(address, int(port)) for address, port in _SOCKET.findall(text)]
    public_ports = sorted({port for address, port in sockets if not _LOOPBACK.match(address)})
    if not sockets or expected_port in public_ports or options.php:
        return ""
    if not public_ports or expected_port in {port for _, port in sockets}:
        return f"it listens only on localhost; have it listen on $HOST:$PORT, or on 0.0.0.0:{expected_port}"
    cause = f"it listens on port {' and '.join(map(str, public_ports))}, but requests go to {expected_port}"
    return _advise(context, cause, f"port: {public_ports[0]}")


def _explain_variable(context: Context, line: str) -> str:
    match = _MISSING_VARIABLE.search(line)
    name = match[match.lastindex or 0].upper() if match else ""
    if not name or name in environment_variables(context):
        return ""
    cause = f"the variable {name} is not set"
    if re.search(r"(DATABASE|POSTGRES|MYSQL|DB)\w*_(URL|URI|DSN)$", name):
        return _advise_service(context, cause, name, "DATABASE_URL", "database")
    if re.search(r"(REDIS|CACHE|BROKER)\w*_URL$", name):
        return _advise_service(context, cause, name, "CACHE_URL", "cache")
    if _GENERATED_SECRET.fullmatch(name):
        return _advise(context, cause, f"secrets: [{name}]")
    return f"{cause}; run holdfast secret set {name} --app {context.layer.name}, or add it under `environment`"


def _advise_service(context: Context, cause: str, name: str, own_name: str, layer_kind: str) -> str:
    """Return how to give the application the cluster's variable ``own_name`` as ``name``."""
    if own_name not in environment_variables(context):
        return f"{cause}, and the application has no {layer_kind}; add under `layers`: `{layer_kind}: {{}}`"
    return _advise(context, cause, f'environment: {{{name}: "@@{own_name}@@"}}')


def _explain_connection(context: Context, line: str) -> str:
    if _OTHER_DATABASE.search(line):
        cause = "it looks for its database at an address of its own"
        return _advise_service(context, cause, "ITS_VARIABLE", "DATABASE_URL", "database")
    if _OTHER_CACHE.search(line):
        cause = "it looks for Redis at an address of its own"
        return _advise_service(context, cause, "REDIS_URL", "CACHE_URL", "cache")
    return next((_advise(context, *advice) for pattern, *advice in _CAUSES if re.search(pattern, line)), "")


def _explain_folder(context: Context, line: str) -> str:
    match = _PATH.search(line) if _NOT_WRITABLE.search(line) else None
    if not match:
        return ""
    path = posixpath.normpath(match[match.lastindex or 0])
    # A name with a suffix is taken for a file.
    folder = posixpath.dirname(path) if posixpath.splitext(path)[1] else path
    if AppOptions.of(context.layer).image:
        remedy = "give it to the image's USER in the Dockerfile, and name it under `volumes` if it must be kept"
        return f"it may not write to {path}; {remedy}"
    if "read-only" not in line.lower():
        return ""
    folder = re.sub(r"^/opt/holdfast/[^/]+/(current|releases/[^/]+)/?", "", folder)
    cause = f"it writes to {folder or 'its own folder'}, which is read-only"
    if not re.fullmatch(r"\w[\w.-]*(/\w[\w.-]*)*", folder):
        return f"{cause}; have it write to {app_data_dir(context.layer)}"
    local = "" if context.spec.of_kind("files") else f", local: [{folder}]"
    return _advise(context, cause, f"files: [{folder}], writable: [{folder}]{local}")
