"""The copy on its host: an application like any other, which has a database server as its only worker."""

import json
import posixpath
import re
from collections.abc import Iterator
from dataclasses import replace

from holdfast.components.app.build import account
from holdfast.components.app.build import build as build_application
from holdfast.components.app.build import declare as declare_application
from holdfast.components.app.environment import AUTHORITY
from holdfast.components.app.php import php_command
from holdfast.components.app.recipes import INSTALLED
from holdfast.components.app.spec import (
    NO_DATABASE,
    AppOptions,
    Worker,
    called,
    directory,
    environment_file,
    home,
    state,
    unit,
)
from holdfast.components.app.units import SANDBOX
from holdfast.components.app.workers import everywhere
from holdfast.components.staging.names import Names
from holdfast.model.component import Binding, Context, Declaration, Need, Offer
from holdfast.model.domains import is_wildcard
from holdfast.model.folders import shared
from holdfast.model.parts import Directory, Effect, File, Package, Part, Secret, User, systemd_drop_in, value
from holdfast.model.spec import NO_CACHE, Host, Layer, Spec
from holdfast.model.sql import SqlTerms
from holdfast.model.staging import StagingTerms
from holdfast.model.templates import program, render
from holdfast.model.terms import LocalSqlTerms
from holdfast.model.thresholds import UPLOADS_REFUSED_PERCENT

# Production comes first, also when memory runs out.
LIMITS = ("CPUWeight=20", "IOWeight=20", "MemoryMax=1G", "OOMScoreAdjust=500")
PHP_CHILDREN = 6


def place(spec: Spec, site: Layer) -> tuple[str, ...]:
    """Return the host of an application's copy, for as long as the application runs there."""
    staging = spec.stagings.get(site.name)
    return (staging.host,) if staging and staging.host in site.hosts and not obstacle(spec, site) else ()


def obstacle(spec: Spec, site: Layer) -> str:
    """Say why an application can have no copy; "" if it can."""
    options = AppOptions.of(site)
    reasons = {
        "staging does not work with two sites yet": spec.sites,
        "staging needs a layer edge": not spec.of_kind("edge"),
        f"staging needs a source directory, and {site.name} is a package or a container": options.image
        or not options.source,
        f"the copy would be called {Names(site).member}, as a layer is": Names(site).member in spec.layers,
        f"the copy's user {Names(site).user} would have more than 32 letters": len(Names(site).user) > 32,
    }
    return next((why for why, holds in reasons.items() if holds), "")


def originals(spec: Spec, site: Layer) -> tuple[str, ...]:
    """Return the names under which production is visited, the longest first."""
    own = [each for each in AppOptions.of(site).domains if not is_wildcard(each)]
    edges = (spec.host(each).external_address for each in spec.hosts_of("edge"))
    return tuple(sorted(own or [spec.entry.visited_as or next(edges)], key=len, reverse=True))


def _domain(spec: Spec, site: Layer) -> str:
    return spec.stagings[site.name].domain


def _has_database(spec: Spec, site: Layer) -> bool:
    return bool(spec.of_kind("database")) and AppOptions.of(site).database != NO_DATABASE


def copy_of(spec: Spec, site: Layer) -> Layer:
    """Return the copy as a layer. It gets only what is named here: no job, cache, shared folder or given secret."""
    names, own = Names(site), AppOptions.of(site)
    layer = replace(site, name=names.layer, hosts=place(spec, site), owner=site.name)
    production = re.compile(rf"(?<![\w.@-])({'|'.join(map(re.escape, originals(spec, site)))})(?![\w.-])")
    environment = {name: production.sub(_domain(spec, site), text) for name, text in own.environment.items()}
    database = Worker(command=f"{names.program('serve')} {names.program('database')} serve {_server(names)}")
    options = AppOptions.model_construct(
        command=f"{names.program('serve')} {own.command or php_command(layer)}",
        php=own.php and posixpath.normpath(f"{directory(site)}/{own.php}"),
        port=names.port,
        environment=environment | ({"PHP_CHILDREN": str(PHP_CHILDREN)} if own.php else {}),
        # New values: with those of production, whoever breaks into the copy could forge its cookies.
        secrets=own.secrets,
        workers={"database": database} if _has_database(spec, site) else {},
        database=NO_DATABASE,
        database_tls=own.database_tls,
        cache=NO_CACHE,
        mail="catch",
    )
    return replace(layer, options=options)


def _server(names: Names) -> str:
    return f"{names.folder}/database {names.database_port} {names.folder}/tls"


def declare(spec: Spec, site: Layer, host: Host) -> Declaration:
    """Offers itself to the edge. Of production's database it needs only the terms: the firewall keeps it out."""
    names, declared = Names(site), declare_application(spec, copy_of(spec, site), host)
    terms = StagingTerms(_domain(spec, site), names.password, originals(spec, site))
    return replace(
        declared,
        offers=(Offer(terms, names.port, trusting=True),),
        needs=(*declared.needs, Need("sql", AppOptions.of(site).database, optional=True, flow=False)),
        ports=(names.database_port,),
        untrusted=tuple(replace(each, user=_unnumbered(each.user)) for each in declared.untrusted),
    )


def _unnumbered(user: User) -> User:
    """It shares no folder, and must not take the number that a later application needs."""
    return replace(user, number=0)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of the copy. Its units run from the start, and wait for `holdfast staging create`."""
    site, names, own = context.layer, Names(context.layer), _as_application(context)
    properties, web = _properties(site, own.layer), unit(own.layer)
    words = {"names": names, "current": directory(site), "installed": INSTALLED}
    serve = render(__package__, "serve.sh.j2", percent=UPLOADS_REFUSED_PERCENT, **words)
    run = render(
        __package__, "run.sh.j2", properties=SANDBOX + properties, environment=environment_file(own.layer), **words
    )
    drop_in = render(__package__, "staging.conf.j2", properties=properties)
    return (
        *(_unnumbered(each) if isinstance(each, User) else each for each in build_application(own)),
        Secret(names.password, length=20),
        Directory(names.folder, group=names.user, mode=0o750),
        *(Directory(f"{names.folder}/{each}", names.user, names.user, 0o700) for each in ("code", "database")),
        File(names.program("serve"), serve, mode=0o755),
        File(names.program("command"), run, mode=0o755),
        File(names.program("tool"), program(__package__, "tool"), mode=0o755),
        File(names.setting("staging.json"), _settings(context, own.layer)),
        *(systemd_drop_in(each, drop_in) for each in (web, *everywhere(own.layer))),
        *_database(own, names),
        *(_for_php(context, web) if AppOptions.of(site).php else ()),
    )


def _as_application(context: Context) -> Context:
    """Return what the copy knows as an application: that its database is the one at its own port."""
    names, port = Names(context.layer), Names(context.layer).database_port
    bindings = [each for each in context.bindings if not isinstance(each.offer.terms, SqlTerms)]
    for each in context.bound(SqlTerms)[:1]:
        terms = replace(each.offer.terms, secrets=f"{names.secrets}database", stand_in=None)
        # Views and triggers name the user that they belong to.
        need = replace(each.need, account=account(context.layer))
        bindings.append(replace(each, offer=Offer(terms, port), need=need))
        route = Offer(LocalSqlTerms(port, (port, port)), port)
        bindings.append(Binding(each.client, each.client, context.host, route, need))
    outgoing = replace(context.outgoing, ports=tuple(each for each in context.outgoing.ports if each != port))
    return replace(context, layer=copy_of(context.spec, context.layer), bindings=tuple(bindings), outgoing=outgoing)


def _properties(site: Layer, copy: Layer) -> tuple[str, ...]:
    """Return what lets the copy find its own things at production's paths, which settings and programs name."""
    folder = Names(site).folder
    return (
        f"TemporaryFileSystem={home(site)}:ro",
        f"BindPaths={folder}/code:{directory(site)} {state(copy)}:{state(site)}",
        f"BindReadOnlyPaths=-{home(site)}/dependencies -{folder}/tls.crt:{AUTHORITY}",
        f"ReadWritePaths={folder}/database",
        *LIMITS,
    )


def _database(own: Context, names: Names) -> Iterator[Part]:
    for each in own.bound(SqlTerms):
        secret = each.offer.terms.secret(each.need.account)
        yield Package("openssl")
        yield Secret(secret, kept="it opens only the staging copy, and goes with holdfast staging remove")
        yield File(names.setting("database-password"), value(secret), group=names.user, mode=0o640, sensitive=True)
        yield File(names.program("database"), each.offer.terms.standalone, mode=0o755)


def _for_php(context: Context, web: str) -> Iterator[Part]:
    names = Names(context.layer)
    words = {"names": names, "domain": _domain(context.spec, context.layer), "current": directory(context.layer)}
    ini = render(__package__, "staging.ini.j2", **words)
    yield File(names.setting("php/staging.ini"), ini, unit=web, effect=Effect.RESTART)
    for name in ("prepend.php", "update.php"):
        yield File(names.setting(name), render(__package__, f"{name}.j2", **words))


def _settings(context: Context, copy: Layer) -> str:
    site, names, options = context.layer, Names(context.layer), AppOptions.of(context.layer)
    elsewhere = shared(context.spec, site)
    load = (names.program("database"), "load", f"{names.folder}/database", account(site))
    has_database = _has_database(context.spec, site)
    settings = {
        "user": names.user,
        "folder": names.folder,
        "state": state(copy),
        "units": [unit(copy), *everywhere(copy)],
        "listens": [(context.host.address, names.port), *[("127.0.0.1", names.database_port)] * has_database],
        "original": called(site),
        "release": directory(site),
        "files": {each: elsewhere.get(each, f"{state(site)}/{each}") for each in sorted(options.files)},
        "files_in_code": bool(options.php),
        "load": (*load, names.setting("database-password")) if has_database else (),
    }
    return json.dumps(settings, indent=1) + "\n"


def command(context: Context, words: tuple[str, ...]) -> tuple[str, ...]:
    """Return how a command is run with the copy's files, environment and user."""
    return (Names(context.layer).program("command"), *words)
