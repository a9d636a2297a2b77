"""A static site: a folder of a release, served by Apache on the application's hosts.

The edge does not read the files itself, so that releases, rollbacks and drains work as for any application.
"""

import posixpath
import re
from collections.abc import Iterator

from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import Package, Part
from holdfast.core.contract.templates import render
from holdfast.engines.app.environment import private_config_file
from holdfast.engines.app.private_files import apache_condition
from holdfast.engines.app.spec import DEFAULT_HEALTH_PATH, AppOptions, app_name, app_unit, current_release, port_of


def static_command(layer: Layer) -> str:
    """Return the command that serves a static site."""
    return f"/usr/sbin/apache2 -DFOREGROUND -f {_config_path(layer)}"


def static_parts(context: Context) -> Iterator[Part]:
    """Yield the web server and its settings, if the application is a static site."""
    layer, options = context.layer, AppOptions.of(context.layer)
    if not options.static:
        return
    yield from (Package(name, app_unit(layer), masked=True) for name in ("apache2-bin", "media-types"))
    root = posixpath.normpath(posixpath.join(current_release(layer), options.static))
    # A staging copy serves the same files as its owner, the production application.
    production = context.spec.layers.get(layer.owner, layer)
    settings = render(
        __package__,
        "static.conf.j2",
        options=options,
        name=app_name(layer),
        address=context.host.address,
        port=port_of(layer),
        root=root,
        is_private_file=apache_condition(AppOptions.of(production), root),
        prefix_pattern=re.escape(options.path),
        health_path=DEFAULT_HEALTH_PATH,
    )
    yield private_config_file(layer, _config_path(layer), settings)


def _config_path(layer: Layer) -> str:
    return f"/etc/{app_name(layer)}/static.conf"
