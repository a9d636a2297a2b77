"""Refuse to offer a new application to visitors while the first of them could complete its installer."""

import posixpath
import re
from collections.abc import Iterator, Mapping

from e2b_dockerfile_utils import parse_dockerfile_ast

from holdfast.common.domains import covers
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.guards import OPENING_VALUES, is_opening, split_place
from holdfast.engines.app.spec import AppOptions

# These images start no product, but serve the files that a Dockerfile adds.
_SERVER_IMAGE = re.compile(
    r"(.*/)?(scratch|nginx(-unprivileged)?|httpd|caddy|php|frankenphp|tomcat|jetty|node|python|ruby|debian|alpine)"
    r"([:@].*)?"
)
# Below a document root. WordPress counts even if the build adds its code.
_PHP_INSTALLER = re.compile(
    r"(?!vendor/)([^/]+/){0,2}(?i:(install(er|ation)?|setup|mw-config)(/[^/]+)?|wp-config|wp-load)\.php"
)
# The commands that set up WordPress, MediaWiki, Moodle, Drupal and Nextcloud. Others install packages or assets.
_INSTALL_COMMAND = re.compile(r"\bcore install\b|\binstall(_database)?\.php|\b(site|maintenance)[:-]install\b")


def may_offer_installer(options: AppOptions, tree: Tree) -> bool:
    """Return whether an application whose source has the files in ``tree`` may let a visitor set it up."""
    if options.installed or options.clients or options.closed_until_import:
        return False
    if options.has_dockerfile:
        dockerfile = tree.read(posixpath.normpath(options.image))
        return not options.command and _starts_program_of_base(dockerfile, options.build_target.lower())
    if options.image:
        return True
    if options.package:
        return bool(options.php) and not options.before_release
    if not options.php or _INSTALL_COMMAND.search(options.before_release):
        return False
    root = f"{posixpath.normpath(options.php)}/".removeprefix("./")
    return any(_PHP_INSTALLER.fullmatch(name[len(root) :]) for name in tree.names if name.startswith(root))


def _starts_program_of_base(dockerfile: str, target: str) -> bool:
    """Return whether a Dockerfile leaves it to a published product what its containers run."""
    try:
        instructions = parse_dockerfile_ast(dockerfile).instructions
    except ValueError:
        # The build refuses this file.
        return False
    stage, is_product_by_stage = "", {"": False}
    for instruction in (each for each in instructions if each.args):
        if instruction.name == "FROM":
            base, stage = instruction.args[0].lower(), instruction.args[-1].lower()
            is_product_by_stage[stage] = is_product_by_stage.get(base, not _SERVER_IMAGE.fullmatch(base))
        elif instruction.name in ("CMD", "ENTRYPOINT"):
            is_product_by_stage[stage] = False
    return is_product_by_stage.get(target or stage, False)


def check_installer(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Problem]:
    """Yield a problem if the application may offer an installer, and the edge lets everybody reach it."""
    options = AppOptions.of(layer)
    if layer.name in (*spec.settled_apps, *spec.imported_layers) or not may_offer_installer(options, tree):
        return
    if open_names := [name for name in options.domains or ("",) if not _is_closed(spec, name, options.path)]:
        places = ", ".join(f"{name + options.path or '/'!r}: team.htpasswd" for name in open_names)
        hint = (
            f"close it until you have set it up, with `passwords: {{{places}}}` or `allow` in the edge layer "
            "(docs/how-to/edge-rules.md); or if it has no open installer, write `installed: true`"
        )
        message = f"the first visitor of {layer.name} could complete its installer, and become its administrator"
        yield Problem(("layers", layer.name), message, hint, on_key=True)


def _is_closed(spec: Spec, domain: str, path: str) -> bool:
    """Return whether the edge keeps strangers from a path and what lies below it. ``domain`` is "" for any name."""
    rules = spec.edge.model_dump(include={"passwords", "allow", "redirects"}, warnings=False)
    options = (rules.get(option, {}) for option in OPENING_VALUES)
    return any(_closes(each, domain, path) for each in options) or domain in rules.get("redirects", ())


def _closes(rules: Mapping[str, object], domain: str, path: str) -> bool:
    """Return whether the rules of one option close a path, and open nothing below it: the installer may be there."""
    covering, folder = [], f"{path.lower()}/"
    for place, value in rules.items():
        rule_domain, rule_path = split_place(place.lower())
        rule_folder = f"{rule_path}/"
        bare_domain = rule_domain.removeprefix("www.")
        # An application without domains is closed under all names by a rule for any of them.
        if rule_domain and domain and not covers((bare_domain, f"www.{bare_domain}"), domain):
            continue
        if folder.startswith(rule_folder):
            covering.append((len(rule_folder), bool(rule_domain), is_opening(value)))
        elif rule_folder.startswith(folder) and is_opening(value):
            return False
    return bool(covering) and not max(covering)[-1]
