"""What is run once for each release, before it is live; its data know for which releases that was done."""

import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from hashlib import sha256

from holdfast.components.app.environment import variables
from holdfast.components.app.spec import AppOptions, called, folders, home, state
from holdfast.model.component import Context
from holdfast.model.fields import seconds
from holdfast.model.parts import Directory, File, Once, Package, Part
from holdfast.model.probes import Output
from holdfast.model.restore import Prepared
from holdfast.model.spec import Layer
from holdfast.model.sql import Migrations, SqlTerms
from holdfast.model.templates import program, render
from holdfast.model.terms import LocalSqlTerms


def before_package(context: Context, runner: str) -> Iterator[Part]:
    """Yield the same for a package. A design knows no version of it, so the command is the release."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if options.package and options.before_release:
        digest = sha256(f"{options.package}\n{options.before_release}".encode()).hexdigest()
        # For the notes, where its database keeps none.
        yield Directory(home(layer))
        yield from before_release(context, digest, state(layer), runner)


def before_release(context: Context, digest: str, folder: str, runner: str) -> Iterator[Part]:
    """Yield the part that runs the command of a release in a folder, and the files that it needs."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if not options.before_release:
        return
    migrations, settings = _migrations(context), _settings_file(layer)
    # The release to come may have another environment; the one that is live keeps its own until its turn.
    environment = f"/etc/holdfast/{called(layer)}-before-release.env"
    facts = {
        "application": called(layer),
        "user": called(layer),
        "runner": runner,
        "environment": environment,
        "database": _database_program(layer) if migrations else "",
        "file": _notes_file(context),
        "longest_lock_s": seconds(options.longest_lock),
    }
    if migrations:
        yield Package(migrations.client_package)
        yield File(_database_program(layer), migrations.program, mode=0o755)
    yield File(_program(layer), program(__package__, "before_release"), mode=0o755)
    yield File(settings, json.dumps(facts, indent=1) + "\n")
    content = render(__package__, "app.env.j2", variables=variables(context))
    yield File(environment, content, mode=0o600, sensitive=True)
    yield Once(
        f"before release {digest[:12] if options.package else folder.rpartition('/')[2]}",
        (_program(layer), settings, "run", digest, folder, options.before_release),
        unless=(_program(layer), settings, "known", digest),
        mark=(_program(layer), settings, "mark", digest),
        reads=tuple(sorted(options.settings)),
    )


def prepared(context: Context) -> Prepared | None:
    """Return how the data tell for which releases their command was run; None when there is no such command."""
    layer = context.layer
    if not AppOptions.of(layer).before_release or layer.name not in context.spec.sources:
        return None
    data = context.bound(SqlTerms)[0].server.component if _migrations(context) else context.member.component
    return Prepared(data, (_program(layer), _settings_file(layer), "list"), read_prepared)


def read_prepared(output: Output) -> Mapping[str, datetime] | None:
    """Read the moments by release; None for no answer."""
    if output.exit_code:
        return None
    return {release: datetime.fromtimestamp(at, UTC) for release, at in json.loads(output.stdout).items()}


def _migrations(context: Context) -> Migrations | None:
    """Return how an application's database knows its release; None without one that does, or without a way to it."""
    databases = context.bound(SqlTerms) if context.bound(LocalSqlTerms) else ()
    return databases[0].offer.terms.migrations if databases else None


def _program(layer: Layer) -> str:
    return f"/usr/local/lib/holdfast/{called(layer)}-before-release"


def _database_program(layer: Layer) -> str:
    return f"/usr/local/lib/holdfast/{called(layer)}-migrations"


def _settings_file(layer: Layer) -> str:
    return f"/etc/holdfast/{called(layer)}-before-release.json"


def _notes_file(context: Context) -> str:
    """Return where one without a database knows it: among its files, which may be restored, if it has some."""
    # The folders of a container belong to whoever its image says.
    layer = context.layer
    own = () if AppOptions.of(layer).image else folders(context.spec, layer)
    return f"{next(iter(own), home(layer))}/.released"
