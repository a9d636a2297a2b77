"""Translate a Compose project into the layers of a cluster file, and connect those layers to each other.

A *store* is a database or a cache. A *mark*, such as «DB_PASSWORD», stands in for a secret during the translation. A
*reference*, such as @@DB_HOST@@, is a placeholder in the cluster file that Holdfast fills in on the servers.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations, count, product
from pathlib import Path

from holdfast.common.errors import KnownError
from holdfast.config.fields import IMAGE_VARIABLE
from holdfast.config.options.folders import derived_ids
from holdfast.config.sources.project_folder import ProjectFolder, real_path
from holdfast.config.validation.plain_secrets import has_secret
from holdfast.core.registry import registry
from holdfast.features.init.compose.addresses import (
    addresses_in,
    find_addresses,
    point_to_domain,
    point_to_service,
    point_to_store,
    service_reference,
)
from holdfast.features.init.compose.layer import Options, Project, layer_options
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.roles import Application, find_applications
from holdfast.features.init.compose.services import CONFIG_HINT, read_services
from holdfast.features.init.compose.stores import Store, find_stores, store_options
from holdfast.features.init.compose.variables import (
    COOLIFY_ADDRESS,
    PENDING_DOMAIN,
    SECRET_MARK,
    THIRD_PARTY_SECRET,
    Variables,
)
from holdfast.features.init.planning.first_file import name_database_layer
from holdfast.features.init.planning.units import slugify

EXAMPLE_DOMAIN = "app.example.org"
_MAX_LAYER_NAME_LENGTH = 20
# Names that an application's layer cannot have. For example, a layer "db" would clash with the reference @@DB_HOST@@.
_TAKEN_NAME = re.compile(r"(database|cache)\d*|db")
_OWN_ADDRESS = re.compile(r"(?i)(.*(APP|BASE|EXTERNAL|PUBLIC|ROOT|SITE)_?)?URL|(\w+_)?(?<!MAIL_)(?<!SMTP_)DOMAIN")
# The names that a secret may have without hiding a variable that the cluster provides.
_FREE_NAME = re.compile(r"(?!(DB|DATABASE|CACHE)_|PG|HOST$|PORT$)[A-Z_][A-Z0-9_]*")
# Secrets in templates for the hosting platform Coolify, whose length or alphabet Holdfast cannot generate.
_SPECIAL_FORMAT = re.compile("SERVICE_(HEX|REALBASE64|(PASSWORD|BASE64)_(64|128))_.*")


@dataclass(frozen=True, slots=True)
class Translation:
    """The options of each layer, the texts of new files by path, and the `secret set` commands that are needed.

    ``secret_values`` has the secrets whose values the project's own files give, by layer and name.
    """

    layers: dict[str, Options]
    files: dict[str, str]
    secret_commands: list[str]
    secret_values: dict[tuple[str, str], str]
    report: Report


def translate(
    files: Sequence[Path], reader: ProjectFolder, cluster_folder: Path, domain: str, shell: Mapping[str, str]
) -> Translation:
    """Translate Compose files. ``domain`` may be "", and ``shell`` has the user's variables. Raises KnownError."""
    try:
        return _translate(files, reader, cluster_folder, domain, shell)
    except (AttributeError, KeyError, TypeError, ValueError):
        # A key has a value of the wrong kind. The exception's text is not shown, because it may quote a password.
        raise KnownError(f"{files[0]} does not follow the Compose specification; {CONFIG_HINT}") from None


def _translate(
    files: Sequence[Path], reader: ProjectFolder, cluster_folder: Path, domain: str, shell: Mapping[str, str]
) -> Translation:
    folder, report = files[0].absolute().parent, Report()
    variables = Variables({**shell, "PWD": "."})
    services = read_services(files, reader, variables, report)
    project = Project(reader, folder, cluster_folder, services, variables, report)
    stores = find_stores(services, variables)
    public, internal = find_applications(
        [service for service in services if all(service is not store.service for store in stores)], report
    )
    if not public:
        raise KnownError("\n".join((f"{files[0]} has no web application", *report.lines())))
    apps = [*public, *internal]
    _name_layers(apps)
    for app in public:
        app.domain = _choose_domain(app, public[0], domain)
    # If no application refers to a store, assign it to the first public application.
    clients = {store: [app for app in apps if app.uses(store.service)] or public[:1] for store in stores}
    layers = {}
    for app in apps:
        own_stores = [store for store in stores if app in clients[store]]
        environment, settings = _translate_environment(app, apps, own_stores, project)
        options = layer_options(app, settings, project) | _choose_stores(app, own_stores, stores, report)
        if app in internal:
            options["clients"] = [client.layer for client in apps if client.uses(app.main)]
        _fill_in_texts(options, apps, own_stores, project)
        _report_addresses_in_files(app, options["settings"], project)
        layers[app.layer] = options | {"environment": environment}
    _report_sharing(apps, clients, report)
    secret_commands, secret_values = _resolve_secrets(layers, project)
    for app in apps:
        if "source" in (options := layers[app.layer]):
            options["exclude"] = _list_env_files(project, cluster_folder / options["source"])
    # Leave out empty and false options, except `database_tls` and `cache_tls`, for which false is a choice.
    layers = {
        name: {key: value for key, value in options.items() if value or key.endswith("_tls")}
        for name, options in layers.items()
    }
    layers |= {store.layer: store_options(store, report) for store in stores}
    for store in stores:
        if not store.engine.isolates_clients:
            _give_own_databases(layers, store, clients[store][1:])
    _report_remaining_marks(layers, report)
    return Translation(layers, project.files, secret_commands, secret_values, report)


def _report_remaining_marks(layers: Mapping[str, Options], report: Report) -> None:
    """Report the marks in options that cannot refer to a secret, such as ``image``."""
    for layer, options in layers.items():
        for key, value in options.items():
            for label in SECRET_MARK.findall(str(value)):
                reason = (
                    f"replace «{label}» with the value of {label.removesuffix('_VALUE')}, unless that is a secret"
                )
                report.add(f"{layer}.{key}", reason, is_obstacle=True)


def _list_env_files(project: Project, source: Path) -> list[str]:
    """Return the paths, from the top of a source folder, of the files of variables in it."""
    source = real_path(source)
    return [f"/{file.relative_to(source)}" for file in project.variables.files if file.is_relative_to(source)]


def _give_own_databases(layers: dict[str, Options], store: Store, apps: Sequence[Application]) -> None:
    """Give each of ``apps`` a copy of the store's layer, so that a hacked application cannot read the others."""
    for app in apps:
        database_layers = [name for name, options in layers.items() if options["kind"] == "database"]
        name = name_database_layer(f"{app.layer[:18]}-db", database_layers)
        layers[name], layers[app.layer]["database"] = dict(layers[store.layer]), name


def _name_layers(apps: Sequence[Application]) -> None:
    # The names of kinds and engines are reserved for layers of that kind or engine.
    taken_names = {name for component in registry().values() for name in (component.name, component.kind)}
    taken_names.remove("app")
    taken_ids = set[int]()
    for number, app in enumerate(apps, 1):
        name = slugify(app.main.name)[:_MAX_LAYER_NAME_LENGTH].rstrip("-") or "app"
        app.layer, suffixes = name, count(number)
        while app.layer in taken_names or _TAKEN_NAME.fullmatch(app.layer) or taken_ids & derived_ids(app.layer):
            app.layer = f"{name}-{next(suffixes)}"
        taken_names.add(app.layer)
        taken_ids |= derived_ids(app.layer)


def _choose_domain(app: Application, first_app: Application, domain: str) -> str:
    """Return ``domain`` for the first application, and a subdomain of it for each other one.

    If ``domain`` is "", use the domain that the Compose file gives the application, or else `EXAMPLE_DOMAIN`.
    """
    labels = app.main.keys.get("labels", {})
    virtual_host = app.main.marked_environment.get("VIRTUAL_HOST", "").partition(",")[0]
    # Write nginx-proxy's VIRTUAL_HOST like a rule in Traefik's labels, so that one search finds either.
    text = f"{labels} Host(`{virtual_host}`)"
    if not domain and (match := re.search(r"Host\(`([a-z0-9-]+(\.[a-z0-9-]+)+)`", text)):
        return match[1]
    return ("" if app is first_app else f"{app.layer}.") + (domain or EXAMPLE_DOMAIN)


def _choose_stores(app: Application, own_stores: Sequence[Store], stores: Sequence[Store], report: Report) -> Options:
    """Return the options that select an application's database and cache. TLS is off, as it is in Compose."""
    options: Options = {}
    for kind in ("database", "cache"):
        names = [store.layer for store in own_stores if store.engine.kind == kind]
        if len(names) > 1 and kind == "database":
            report.add(
                app.main.name, f"an application can use only one database; `{names[0]}` was chosen", is_obstacle=True
            )
        if names:
            options |= {kind: "" if len(names) > 1 and kind == "cache" else names[0], f"{kind}_tls": False}
        elif kind == "database" or any(store.engine.kind == kind for store in stores):
            options[kind] = "none"
    return options


def _translate_environment(
    app: Application, apps: Sequence[Application], stores: Sequence[Store], project: Project
) -> tuple[dict[str, str], dict[str, str]]:
    """Return an application's variables, and the settings files that hold its logins. Secrets are still marks."""
    main, report = app.main, project.report
    environment = {name: _fill_in_domains(text, apps) for name, text in main.environment.items()}
    changes: dict[str, str] = {}
    for store in stores:
        changes |= point_to_store(main, environment, store, report)
    for target in apps:
        if target.domain:
            changes |= point_to_domain(environment | changes, target.main, target.domain)
        elif target is not app:
            changes |= point_to_service(main, environment | changes, target.main, target.layer, report)
    marked = {name: _fill_in_domains(text, apps) for name, text in main.marked_environment.items()}
    origins = [f"https://{target.domain}" for target in apps if target.domain]
    marked_changes = {
        name: project.variables.hide_rewritten(name, text, marked.get(name, ""), origins)
        for name, text in changes.items()
    }
    settings = {}
    file_variables = [
        name for name in changes if name.endswith("_FILE") or environment.get(name, "").startswith("/run/secrets/")
    ]
    for name in file_variables:
        # The program reads this value from a file, so write the reference into that file.
        path = marked[name] = marked[name] or f"/run/secrets/{name.lower()}"
        settings[path] = project.add_file(app, path, marked_changes.pop(name))
        del changes[name]
    _report_missing_addresses(app, apps, stores, environment | changes, project)
    translated = {}
    for name, text in (marked | marked_changes).items():
        if not re.fullmatch(IMAGE_VARIABLE, name):
            report.add(
                f"{main.name}.environment.{name}",
                "left out: a name may have only letters, digits, _ and dots",
                is_obstacle=True,
            )
        # Drop a variable such as SERVICE_URL_APP if it has no value: it only asks Coolify for a domain.
        elif not (COOLIFY_ADDRESS.fullmatch(name) and main.keys.get("environment", {}).get(name) is None):
            value = project.variables.hide_known(project.variables.hide_private(text))
            # If the value still contains a password, as a URL may, the whole value is treated as a secret.
            has_plain_secret = has_secret(SECRET_MARK.sub("@@X@@", value))
            translated[name] = f"«{name.upper()}_VALUE»" if has_plain_secret else value
    return translated, settings


def _fill_in_domains(text: str, apps: Sequence[Application]) -> str:
    """Replace each provisional address (see `PENDING_DOMAIN`) with the domain of the application that declares it."""

    def find_domain(match: re.Match[str]) -> str:
        pattern = re.compile(rf"(?i)SERVICE_(URL|FQDN)_{match[1]}(_\d+)?")
        owners = (app for app in apps if app.domain and any(map(pattern.fullmatch, app.main.environment)))
        return next(owners, apps[0]).domain

    return re.sub(rf"(?<![\w-])([\w-]+)\.{PENDING_DOMAIN}", find_domain, text)


def _fill_in_texts(options: Options, apps: Sequence[Application], stores: Sequence[Store], project: Project) -> None:
    """Put the domains into an application's commands and new files, and the stores' passwords into the files."""
    for section, key in (
        (options, "command"),
        (options, "before_release"),
        *((worker, "command") for worker in options["workers"].values()),
    ):
        section[key] = _fill_in_domains(section[key], apps)
    for path in project.files.keys() & options["settings"].values():
        text = _fill_in_domains(project.files[path], apps)
        for store, match in product(stores, SECRET_MARK.finditer(text)):
            if store.has_value("PASSWORD", match[0]):
                text = text.replace(match[0], store.reference("PASSWORD"))
        project.files[path] = text


def _report_missing_addresses(
    app: Application,
    apps: Sequence[Application],
    stores: Sequence[Store],
    environment: Mapping[str, str],
    project: Project,
) -> None:
    """Report the layers that no variable points to, and the variables that still name a service."""
    main, report = app.main, project.report
    targets = {store.service: store.reference("HOST") for store in stores}
    for other in apps:
        if not other.domain and app.uses(other.main):
            targets[other.main] = service_reference(other.layer, "HOST")
    for target, reference in targets.items():
        if not any(reference in text for text in environment.values()):
            reason = f"no variable names {target.name}. Use references such as {reference} in its settings"
            report.add(main.name, reason, is_obstacle=True)
    for name, text in environment.items():
        is_unchanged = text and app.domain not in text and not any(target in text for target in targets.values())
        if app.domain and _OWN_ADDRESS.fullmatch(name) and is_unchanged:
            report.add(f"{main.name}.environment.{name}", "unchanged: check whether it needs the new domain")
    for target in (service for service in project.services if service is not main):
        for name in addresses_in(environment, target):
            report.add(
                f"{main.name}.environment.{name}", f"the host name {target.name} does not exist", is_obstacle=True
            )


def _report_addresses_in_files(app: Application, settings: Mapping[str, str], project: Project) -> None:
    """Report the settings files that name other services. Their formats are unknown, so they are not rewritten."""
    for target, path in settings.items():
        text = project.files.get(path)
        if text is None:
            text = project.reader.read(real_path(project.cluster_folder) / path)
        for service in project.services:
            if service is not app.main and any(find_addresses("", text, service)):
                reason = f"the host name {service.name} does not exist: replace it with a reference or a domain"
                project.report.add(f"{app.main.name}.volumes ({target})", reason, is_obstacle=True)


def _report_sharing(apps: Sequence[Application], clients: Mapping[Store, list[Application]], report: Report) -> None:
    """Report the stores and volumes that several Compose services share, because layers cannot share them."""
    for store, users in clients.items():
        if len(users) > 1:
            names = " and ".join(app.main.name for app in users)
            reason = f"{names} each get a {store.engine.kind} of their own, and cannot see each other's data"
            report.add(store.service.name, reason, is_obstacle=True)
    for first, second in combinations(apps, 2):
        sources = {mount.source for mount in first.main.mounts if mount.source and not mount.is_read_only}
        for mount in second.main.mounts:
            if mount.source in sources and not mount.source.startswith("/"):
                reason = f"a volume belongs to one application, so {first.main.name} does not see these files"
                report.add(f"{second.main.name}.volumes ({mount.target})", reason, is_obstacle=True)


def _resolve_secrets(layers: Mapping[str, Options], project: Project) -> tuple[list[str], dict[tuple[str, str], str]]:
    """Replace the marks in the layers and files with references. Return the secrets' commands and known values.

    Holdfast generates a password, unless another party issues it or two layers must agree on it.
    """
    commands, values = list[str](), dict[tuple[str, str], str]()
    marks = {layer: _find_marks(options, project) for layer, options in layers.items()}
    for layer, options in layers.items():
        environment, options["secrets"] = options["environment"], []
        for label in marks[layer]:
            mark = f"«{label}»"
            variable_names = [name for name, text in environment.items() if text == mark]
            name = variable_names[0].upper() if variable_names else label
            if label in project.variables.file_values and not _FREE_NAME.fullmatch(name):
                name = label
            environment |= {key: text.replace(mark, f"@@{name}@@") for key, text in environment.items()}
            for path in project.files.keys() & options["settings"].values():
                project.files[path] = project.files[path].replace(mark, f"@@{name}@@")
            sharing_layers = [other for other in layers if other != layer and label in marks[other]]
            equal_labels = {equal.strip("«»") for equal in project.variables.list_equal(mark)}
            twins = [
                f"{each} of {other}"
                for other in layers
                if other != layer
                for each in marks[other]
                if each in equal_labels
            ]
            command = f"holdfast secret set {name} --app {layer}"
            if label in project.variables.file_values:
                values[layer, name] = project.variables.file_values[label]
            elif sharing_layers:
                commands.append(f"{command}    # the same value as for {', '.join(sharing_layers)}")
            elif twins:
                commands.append(
                    f"{command}    # in Compose it equals {', '.join(twins)}; keep that if they must agree"
                )
            elif label.endswith("_VALUE") or THIRD_PARTY_SECRET.fullmatch(label) or _SPECIAL_FORMAT.fullmatch(label):
                commands.append(f"{command}    # the value of {label.removesuffix('_VALUE')} in Compose")
            else:
                environment.pop(name, None)
                options["secrets"].append(name)
                reason = (
                    "gets a new random value. If existing data needs the old one, set it with `holdfast secret set`"
                )
                project.report.add(f"{layer}.environment.{name}", reason)
    return commands, values


def _find_marks(options: Options, project: Project) -> list[str]:
    texts = (
        *options["environment"].values(),
        *(project.files.get(path, "") for path in options["settings"].values()),
    )
    return list(dict.fromkeys(label for text in texts for label in SECRET_MARK.findall(text)))
