"""The options of the app layer, and the names, paths and ports derived from them."""

from typing import Annotated, Self

from pydantic import (
    AfterValidator,
    Field,
    PlainValidator,
    ValidationInfo,
    ValidatorFunctionWrapHandler,
    field_validator,
    model_validator,
)

from holdfast.common.domains import requestable_names
from holdfast.config.fields import (
    URL_PATH,
    Command,
    DocumentRoot,
    Duration,
    FieldError,
    ImagePath,
    ImageVariable,
    PackageName,
    ShellCommand,
    SubFolder,
    Text,
    Variable,
    check_url_path,
    duration_seconds,
    matching,
    size_schema,
    size_validator,
)
from holdfast.config.options.folders import first_container_id, shared_folder_paths, volume_folders
from holdfast.config.options.ports import APP_SLOTS, FIRST_APP_PORT
from holdfast.config.options.volumes import IDS_PER_APP
from holdfast.config.spec import NO_CACHE, Host, Layer, ShardedOptions, Spec
from holdfast.core.contract.programs import LIBRARY
from holdfast.core.contract.services import TCP_HEALTH, ServiceOptions
from holdfast.engines.app.background import JOB_STOP_S, Job, Worker, WorkerName, site_stop_s

_MEMORY_UNITS = {"m": 2**20, "g": 2**30}
# The lowest allowed limit. Podman and its helper processes count towards the limit, and need memory themselves.
_MEMORY_MIN = "64m"
PathPrefix = Annotated[
    str, matching(r"(/(?!\.{1,2}(/|$))[A-Za-z0-9._~-]+)+", "a path such as /wiki, without a / at its end")
]

WritableFolder = Annotated[str, matching(r"((^|/)[A-Za-z0-9_][A-Za-z0-9_.-]*)+", "a folder such as /var/cache/app")]

# The URL path that health checks request, unless the option ``health`` names another.
DEFAULT_HEALTH_PATH = "/healthz"
# These suffixes distinguish an image archive from a Containerfile.
ARCHIVE_SUFFIXES = (".tar", ".tar.gz", ".tgz")
# When the standby site takes over, the previously active site needs at most this long to tell its workers to stop.
SWITCH_NOTICE_S = 3


# The name of the secret that holds the password for the image's registry. The application never receives it.
REGISTRY_PASSWORD = "REGISTRY_PASSWORD"  # noqa: S105 (not a password)

ImageName = Annotated[
    str, matching(r"([A-Za-z0-9._][A-Za-z0-9._/:@-]*)?", "an image, or the file in the source that builds it")
]
RegistryLogin = Annotated[str, matching(r"(\w\S*@[a-z0-9.:-]+)?", "such as me@registry.example.org")]
UrlScheme = Annotated[str, matching(r"([a-z][a-z0-9+.-]{0,40})?", "a scheme such as postgres, without ://")]
SourceFolder = Annotated[
    str, matching(r"((?!\.\.(/|$))[\w.@+ -]+(/|$))*", "a folder inside `source`, such as backend")
]
StageName = Annotated[str, matching(r"([A-Za-z][A-Za-z0-9_.-]*)?", "the name of a stage, such as production")]
# The value of ``database`` for an application that needs none.
NO_DATABASE = "none"
# Root bind-mounts the data folders of applications here, where an application cannot replace them with symlinks.
SAFE_MOUNT_ROOT = "/run/app-folders"


def _parse_bytes(size: str) -> int:
    return int(size[:-1]) * _MEMORY_UNITS[size[-1]] if size else 0


def _check_memory_limit(size: str) -> str:
    if _parse_bytes(size) < _parse_bytes(_MEMORY_MIN):
        raise FieldError(f"must be {_MEMORY_MIN} or more", "leave it out for no limit")
    return size


def _check_health(value: str) -> str:
    return value if value == TCP_HEALTH else check_url_path(value)


MemoryLimit = Annotated[
    str,
    PlainValidator(size_validator("512m", tuple(_MEMORY_UNITS))),
    AfterValidator(_check_memory_limit),
    size_schema(*_MEMORY_UNITS),
]
HealthCheck = Annotated[
    str, AfterValidator(_check_health), Field(json_schema_extra={"pattern": f"^({URL_PATH}|{TCP_HEALTH})?$"})
]


class ResourceOptions(ServiceOptions):
    """Options for an application's memory, and for the host port that is forwarded to its container."""

    host_port: int | None = Field(
        default=None,
        ge=1024,
        le=65535,
        description="Port on the hosts that is forwarded to an image's `port`. It has the same default as `port`.",
    )
    memory_limit: MemoryLimit = Field(
        default="",
        description="Memory that the web server, workers and jobs may use together on each host, such as 512m or 2g. "
        "Beyond it, the kernel kills their largest process. Databases and caches leave this much free.",
    )

    def memory_bytes(self, _host: str) -> int:
        """Return ``memory_limit`` in bytes; 0 if there is no limit."""
        return _parse_bytes(self.memory_limit)

    def memory_percent(self, _host: str) -> int:
        """Return the application's percentage of a host's memory, or 0 if ``memory_limit`` sets a fixed amount.

        Only PHP is actually limited to this percentage. For other programs, that much memory is merely left free.
        """
        return 0 if self.memory_limit else 25


class AppOptions(ResourceOptions):
    """Options of an application: any program that speaks HTTP."""

    path: PathPrefix = Field(
        default="", description="URL prefix under which the application is served, such as /wiki. It is not stripped."
    )

    source: str = Field(default="", description="Directory of the application, relative to the cluster file.")
    package: PackageName = Field(default="", description="Debian package to run, instead of `source`.")
    image: ImageName = Field(
        default="",
        description="Container image to run (registry.example.org/me/shop:1.4). With `source`, it names a build file "
        "(Containerfile) or an image archive (shop.tar) in that directory.",
    )
    registry: RegistryLogin = Field(
        default="",
        description="Login for the image's registry: me@registry.example.org. Set the password with `secret set "
        "REGISTRY_PASSWORD`.",
    )
    command: Command = Field(
        default="",
        description="Command to run. It may use `$PORT`, other variables and shell syntax such as `&&`. "
        "Optional with an image.",
    )
    php: DocumentRoot = Field(
        default="",
        description="Document root of a PHP site, such as `public`, or `.` for the whole source. It replaces "
        "`command`. With `package`, it is an absolute path (/usr/share/wordpress).",
    )
    static: SubFolder = Field(
        default="",
        description="Folder of a static site after its build, such as `dist`, or `.` for the whole source. It "
        "replaces `command`. Such a site has no database and no cache, unless you name one.",
    )
    fallback: SubFolder = Field(
        default="",
        description="For a single-page application: the file in `static` that is served for pages without a file of "
        "their own, such as index.html.",
    )
    settings: dict[ImagePath, str] = Field(
        default_factory=dict,
        description="Maps configuration paths of a package or an image to your files beside the cluster file: "
        "{/etc/wordpress/config-default.php: wordpress.php}. In your files, a mark such as @@DB_PASSWORD@@ is "
        "replaced with the value of that environment variable.",
    )
    writable: tuple[WritableFolder, ...] = Field(
        default=(),
        description="With `source`: entries of `files` that appear inside the code. With `package`: paths that it "
        "writes to. One that ends in an entry of `files` is stored there; others are local, and not backed up.",
    )
    port: int | None = Field(
        default=None,
        ge=1,
        le=65535,
        description="Port to listen on, passed in the variable PORT. The default is 8000 for the layer named `app`. "
        "Other layers get a free port between 8100 and 8999, and keep it. An image may listen on any port, even "
        "one that another image uses, because the hosts reach it through `host_port`.",
    )
    health: HealthCheck = Field(
        default=DEFAULT_HEALTH_PATH,
        description="Path that answers 2xx or 3xx when all is well. For a PHP site, PHP itself answers /healthz. "
        "With `tcp`, an open port is enough: any answer counts, and an internal service need not speak HTTP.",
    )
    page_cache_s: int = Field(
        default=0,
        ge=0,
        le=600,
        description="How many seconds the edge caches pages for visitors without cookies, such as 10. The edge "
        "also serves these pages during an outage. The application does not see these visitors' addresses.",
    )
    concurrency: int | None = Field(
        default=None,
        ge=1,
        le=10000,
        description="How many requests each server gets at once. Further ones wait at the edge, or are turned away. "
        "By default the edge learns this number.",
    )
    sticky: bool = Field(
        default=False,
        description="Keeps each visitor on one server for as long as that is healthy. Socket.IO needs this, and so "
        "do sessions in memory. A release or a failure still moves visitors.",
    )
    environment: dict[ImageVariable, Text] = Field(
        default_factory=dict,
        description="Extra environment variables. Numbers and booleans are passed as written. A reference such as "
        "@@DB_PASSWORD@@ is replaced with the secret of that name, or with the variable that Holdfast sets.",
    )
    secrets: tuple[Variable, ...] = Field(
        default=(),
        description="Environment variables that each get a generated secret, the same on every host, such as an "
        "initial password or a session key.",
    )
    single: bool = Field(
        default=False,
        description="If true, the application and its workers run on one host at a time, and another host takes over "
        "when that one fails. For programs that cannot run several times on the same data.",
    )
    stop_within: Duration | None = Field(
        default=None,
        description="How long a restart waits for requests in flight, and then for the web server to exit after "
        "SIGTERM. The default is 60s, or 30s with `single`.",
    )
    workers: dict[WorkerName, Worker] = Field(default_factory=dict, description="Background workers.")
    schedule: dict[WorkerName, Job] = Field(default_factory=dict, description="Scheduled jobs.")
    packages: tuple[PackageName, ...] = Field(default=(), description="Further Debian packages to install.")
    install: bool = Field(
        default=True,
        description="Install the dependencies in requirements.txt, pyproject.toml, package.json or composer.json.",
    )
    requirements: tuple[str, ...] = Field(
        default=(),
        description="Python dependencies, if not just requirements.txt. List files (requirements/live.txt, Pipfile, "
        "pyproject.toml) or packages (pillow>=11). A package listed here overrides its entry in the files.",
    )
    build: tuple[ShellCommand, ...] = Field(
        default=(), description="Shell commands that build each release before it goes live."
    )
    before_release: ShellCommand = Field(
        default="",
        description="Shell command for database migrations. It runs once per release, before any host switches to "
        "that release. With `package`, it runs once per version, also when patching installs one. It must be "
        "safe to run twice, because it is retried if a lock blocks it.",
    )
    longest_lock: Duration = Field(
        default="10s",
        description="How long `before_release` may block customers with a table lock. After that it is aborted, and "
        "the old release stays. Not every database engine supports this: see docs/reference/databases.md.",
    )
    build_packages: tuple[PackageName, ...] = Field(
        default=(), description="Debian packages needed only for the build, such as build-essential."
    )
    build_secrets: tuple[Variable, ...] = Field(
        default=(),
        description="Variables from `secret set` that the build may read, such as NPM_TOKEN. The others are hidden. "
        "A Dockerfile gets them by `RUN --mount=type=secret,id=NPM_TOKEN`.",
    )
    build_context: SourceFolder = Field(
        default="", description="Folder in `source` from which a Dockerfile copies. The default is all of `source`."
    )
    build_target: StageName = Field(default="", description="Stage of a Dockerfile to build, if not the last one.")
    build_args: dict[Variable, Text] = Field(
        default_factory=dict, description="Values for a Dockerfile's ARG lines. They are not secret."
    )
    database: str = Field(
        default="", description="Database layer that the application uses, or `none`. Required if there are several."
    )
    closed_until_import: bool = Field(
        default=False,
        description="Visitors get a 503 until `holdfast app import` has loaded the application's data, so that no "
        "stranger can complete its installer. Its workers and jobs are paused until then.",
    )
    installed: bool = Field(
        default=False,
        description="States that no visitor can set the application up: its installer is finished, or it has none. "
        "Without this, a new published image or PHP product must be behind the edge's `passwords` or `allow`.",
    )
    database_scheme: UrlScheme = Field(
        default="",
        description="Scheme of the database's URLs, for a program that expects another one: postgres (as on Heroku), "
        "postgresql+psycopg or mysql2.",
    )
    database_tls: bool | None = Field(
        default=None,
        description="Whether the program itself encrypts its connections to the database. If false, a relay on its "
        "own host does. By default only MariaDB's URLs lead to that relay, because few clients take a CA from them.",
    )
    database_pooling: bool = Field(
        default=False,
        description="If true, the web process reaches PostgreSQL through PgBouncer, and its queries wait during a "
        "switchover instead of failing. Session locks, LISTEN, temporary tables, SET and held cursors then work only "
        "with DATABASE_DIRECT_URL. The source must show a driver that was tried, or you set `pooled_driver_checked`.",
    )
    pooled_driver_checked: bool = Field(
        default=False,
        description="Set to true if you have checked that the application's driver works behind PgBouncer in "
        "transaction mode. With some drivers, one request's values go into another request's statement.",
    )
    cache_tls: bool | None = Field(
        default=None,
        description="If true, the cache's URL asks for TLS, and the cache accepts nothing else. Many clients refuse "
        "such a URL. Otherwise the router on the program's own host encrypts. If false, the URL also names no user.",
    )

    def with_defaults_of_1_0(self) -> Self:
        """Return the options with Holdfast 1.0's default for ``host_port``, which was the image's ``port``.

        Existing applications keep that default, because a change of port would cause an outage.
        """
        keeps_port = self.image and not self.host_port and (self.port or 0) >= 1024
        return self.model_copy(update={"host_port": self.port}) if keeps_port else self

    @field_validator("command", mode="wrap")
    @classmethod
    def _allow_arguments(cls, text: object, validate: ValidatorFunctionWrapHandler, info: ValidationInfo) -> object:
        """Let an image's command begin with an option, because the image's entrypoint is the program."""
        if info.data.get("image") and isinstance(text, str) and text.startswith("-"):
            # The validator expects a program as the first word, so give it a placeholder.
            return validate(f"entrypoint {text}").removeprefix("entrypoint ")
        return validate(text)

    @model_validator(mode="after")
    def _default_to_no_data(self) -> Self:
        if not self.static:
            return self
        return self.model_copy(update={"database": self.database or NO_DATABASE, "cache": self.cache or NO_CACHE})

    @property
    def has_dockerfile(self) -> bool:
        """Whether the application's image is built from a file in its source."""
        return bool(self.source and self.image) and not self.image.endswith(ARCHIVE_SUFFIXES)

    @property
    def speaks_http(self) -> bool:
        """Whether the application is known to speak HTTP. Only an internal service may use another protocol."""
        return self.health != TCP_HEALTH or not self.clients

    @property
    def port_option(self) -> str:
        """The name of the option that sets the application's port on the hosts."""
        return "host_port" if self.image else "port"

    @property
    def chosen_port(self) -> int:
        """The value of the option `port_option`; 0 if it is not set."""
        return (self.host_port if self.image else self.port) or 0

    def lacks_tls(self, service: Layer) -> bool:
        """Return whether the application may connect to a database, or to one of its caches, without TLS."""
        if service.kind == "cache":
            return not self.cache_tls
        return self.has_plain_url(service) and self.database in ("", service.name)

    def has_plain_url(self, database: Layer) -> bool:
        """Return whether the URLs of a database ask for no TLS."""
        return not (database.options.has_standard_tls_url if self.database_tls is None else self.database_tls)

    def is_pooled(self, database: Layer) -> bool:
        """Return whether the web process connects to a database through a pooler."""
        return self.database_pooling and self.database in ("", database.name) and database.options.can_be_pooled

    @property
    def needs_dcs(self) -> bool:
        """Whether the application needs a lock in the dcs, because some of its programs run on one host only."""
        return self.single or bool(self.schedule) or any(worker.single for worker in self.workers.values())

    @property
    def mount_points(self) -> tuple[str, ...]:
        """The paths in a container at which a volume or a settings file is mounted."""
        return (*self.volumes, *self.settings)

    @property
    def stop_s(self) -> int:
        """``stop_within`` in seconds. Visitors of a single instance wait meanwhile, so its default is shorter."""
        return duration_seconds(self.stop_within or ("30s" if self.single else "60s"))

    @property
    def closes_files_within_s(self) -> float:
        """The longest time that the web server, workers and jobs take to stop when the other site takes over.

        It is 0 unless the application has the option ``single``.
        """
        stop_times_s = [
            site_stop_s(self.stop_within),
            *(site_stop_s(each.stop_within) for each in self.workers.values()),
        ]
        if self.schedule:
            stop_times_s.append(JOB_STOP_S)
        return SWITCH_NOTICE_S + max(stop_times_s) if self.single else 0.0

    @property
    def queues_jobs(self) -> bool:
        """Whether the application is assumed to keep a queue of tasks, which is the case if it has workers."""
        return bool(self.workers)

    @property
    def longest_job_s(self) -> float:
        """The longest time that a restart waits for one of the scheduled jobs."""
        return max((duration_seconds(job.stop_within) for job in self.schedule.values()), default=0.0)


def app_name(layer: Layer) -> str:
    """Return the name of an application's unit, user and folders: "app" for the layer "app", else "app-LAYER"."""
    return "app" if layer.name == "app" else f"app-{layer.name}"


def install_dir(layer: Layer) -> str:
    """Return the directory that holds an application's releases."""
    return f"/opt/holdfast/{app_name(layer)}"


def current_release(layer: Layer) -> str:
    """Return the path of the link to an application's live release."""
    return f"{install_dir(layer)}/current"


def unmigrated_file(layer: Layer) -> str:
    """Return the `Once.pending_file` of a package with ``before_release``; "" for other applications."""
    options = AppOptions.of(layer)
    return f"/var/lib/holdfast/unmigrated/{layer.name}" if options.package and options.before_release else ""


def program_path(layer: Layer, name: str) -> str:
    """Return the path of one of the helper programs that Holdfast installs for an application."""
    return f"{LIBRARY}/{app_name(layer)}-{name}"


def app_unit(layer: Layer) -> str:
    """Return the systemd unit of an application."""
    return f"{app_name(layer)}.service"


def web_unit(layer: Layer) -> str:
    """Return the systemd unit of an application's web server. It differs from `app_unit` only with ``single``."""
    return f"{app_name(layer)}-instance.service" if AppOptions.of(layer).single else app_unit(layer)


def app_data_dir(layer: Layer) -> str:
    """Return the directory that an application may write to."""
    return f"/var/lib/{app_name(layer)}"


def environment_file(layer: Layer, *, is_web_server: bool = False) -> str:
    """Return the file with an application's environment. A web server with a pooler has a file of its own."""
    suffix = ".pooled" if is_web_server and AppOptions.of(layer).database_pooling else ""
    return f"/etc/holdfast/{app_name(layer)}{suffix}.env"


def working_dir(layer: Layer) -> str:
    """Return the directory in which an application runs."""
    return current_release(layer) if source_location(layer) else app_data_dir(layer)


def data_folder_path(spec: Spec, layer: Layer, folder: str) -> str:
    """Return where an entry of the option ``files`` is stored: in a shared folder, or on the host's own disk."""
    return shared_folder_paths(spec, layer).get(folder, f"{app_data_dir(layer)}/{folder}")


def local_data_folders(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the application's data folders that are on each host's own disk, not shared."""
    local = (folder for folder in AppOptions.of(layer).files if folder not in shared_folder_paths(spec, layer))
    return tuple(app_data_dir(layer) if folder == "." else f"{app_data_dir(layer)}/{folder}" for folder in local)


def local_volume_folders(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the folders of an image's local volumes."""
    kinds = AppOptions.of(layer).volumes
    return tuple(folder for path, folder in volume_folders(spec, layer).items() if kinds[path] == "local")


def port_of(layer: Layer) -> int:
    """Return an application's port on the hosts. Adding or removing other layers never changes it."""
    default_port = 8000 if layer.name == "app" else FIRST_APP_PORT + layer.port_index(APP_SLOTS)
    return layer.options.chosen_port or default_port


def listen_port_of(layer: Layer) -> int:
    """Return the port that an application's program listens on. It differs from `port_of` only in a container."""
    return AppOptions.of(layer).port or port_of(layer)


def container_id_range(layer: Layer) -> tuple[int, int]:
    """Return the first and last user or group ID that an application's containers use on the host."""
    first = first_container_id(layer)
    return first, first + IDS_PER_APP - 1


def is_awaiting_import(spec: Spec, layer: Layer) -> bool:
    """Return whether an application is closed to visitors until `holdfast app import` has loaded its data."""
    return AppOptions.of(layer).closed_until_import and layer.name not in spec.imported_layers


def health_check_host(spec: Spec, layer: Layer, host: Host) -> str:
    """Return the ``Host`` header for health checks.

    This is a name that visitors use, if one is known, because some applications refuse all other names.
    """
    # An application with ``clients`` is an internal service, which has no visitors.
    if AppOptions.of(layer).clients:
        return "127.0.0.1"
    names = requestable_names(AppOptions.of(layer).domains)
    return next(iter(names), "") or spec.edge.visitor_host_header or f"{host.address}:{port_of(layer)}"


def shard_layers_by_variable(spec: Spec, app_layer: Layer) -> dict[str, str]:
    """Return the layer name of each sharded cache, keyed by the environment variable that lists its servers."""
    sharded = (layer.name for layer in spec.of_kind("cache") if isinstance(layer.options, ShardedOptions))
    used = (name for name in sharded if AppOptions.of(app_layer).uses_cache(name))
    return {f"{name.upper().replace('-', '_')}_SERVERS": name for name in used}


def cache_layers_by_variable(spec: Spec, layer: Layer) -> dict[str, str]:
    """Return each cache's layer name, keyed by the variable with its URL. The first cache also gets CACHE_URL."""
    cache_layers = spec.caches_of(layer)
    variables = {f"{cache.name_in_file.upper().replace('-', '_')}_URL": cache.name for cache in cache_layers}
    return {"CACHE_URL": cache_layers[0].name, **variables} if cache_layers else {}


def source_location(layer: Layer) -> str:
    """Return the application's source directory or the URL of its image; "" for a package."""
    options = AppOptions.of(layer)
    return options.source or (f"docker://{options.image}" if options.image else "")


def settings_files(layer: Layer) -> dict[str, str]:
    """Return the user's configuration files for a package or an image, keyed by their option."""
    return {f"settings.{path}": local_file for path, local_file in AppOptions.of(layer).settings.items()}
