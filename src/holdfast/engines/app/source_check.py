"""Check that an application's source fits its options. `site_check` covers the code of a PHP site."""

import posixpath
import re
from collections.abc import Iterator

from holdfast.common.finding import Finding
from holdfast.config.fields import quote_input
from holdfast.config.new_defaults import NewDefault
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Layer, Spec
from holdfast.engines.app.command_check import commands_by_option
from holdfast.engines.app.private_files import check_private_files
from holdfast.engines.app.recipes import NODE_REMEDY, node_version_conflict
from holdfast.engines.app.site_check import site_weaknesses
from holdfast.engines.app.spec import AppOptions
from holdfast.engines.app.weaknesses import is_for_development

_PRIVATE_KEY_FILE = re.compile(
    r"(?!(.*/)?(tests?|vendor)/)(.*/)?(id_(rsa|ecdsa|ed25519)|ssh_host_\w+_key|\.aws/credentials)"
)
# Matches an interpreter followed by a script, except for scripts that are installed with the dependencies.
_SCRIPT = re.compile(
    r"(?:bash|node|perl|php|python3?|ruby|sh) (?:\./)?(?!vendor/|node_modules/)"
    r"(\w[\w/.-]*\.(?:m?js|php|pl|py|rb|sh))(?!\S)"
)


def source_weaknesses(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Finding]:
    """Yield the findings in the source files of an application."""
    options, location = AppOptions.of(layer), f"layers.{layer.name}"
    yield from site_weaknesses(spec, layer, tree)
    yield from check_private_files(spec, layer, tree)
    if key_file := next(filter(_PRIVATE_KEY_FILE.fullmatch, tree.names), ""):
        message = f"every release copies the private key {quote_input(key_file)} to the servers"
        yield Finding(message, f"{location}.source", "move it out of the application's folder")
    yield from _check_dotenv(options, tree, f"{location}.source")
    uses_npm = options.install and not options.image and "package.json" in tree.names
    if uses_npm and (conflict := node_version_conflict(tree.read("package.json"), spec.debian)):
        yield Finding(conflict, f"{location}.source", NODE_REMEDY)
    # Missing files are reported only if there is no build, because a build may create any file.
    if options.php and not options.build:
        yield from _check_document_root(options, tree, f"{location}.php")
    if options.static and not (options.build or (uses_npm and '"build"' in tree.read("package.json"))):
        page = posixpath.normpath(posixpath.join(options.static, options.fallback or "index.html"))
        if not tree.may_have(page):
            remedy = f"name the site's folder, add a `build`, or if git ignores it, `include: [/{options.static}]`"
            yield Finding(f"{quote_input(options.source)} has no file {page}", f"{location}.static", remedy)
    if not (options.build or options.image or "package.json" in tree.names):
        commands = commands_by_option(options) | {"before_release": options.before_release}
        for option, command in commands.items():
            if (match := _SCRIPT.match(command)) and not tree.may_have(posixpath.normpath(match[1])):
                message = f"{quote_input(options.source)} has no file {match[1]}"
                yield Finding(message, f"{location}.{option}", "give the path relative to the source folder")


def _check_dotenv(options: AppOptions, tree: Tree, location: str) -> Iterator[Finding]:
    """Report debug modes that a .env file switches on. A release includes that file, even if git ignores it."""
    text = "\n".join(tree.read(name) for name in (".env", ".env.local") if name in tree.names)
    variables = dict(re.findall(r"""(?m)^(?:export )?(\w+)=["']?(\w*)""", text))
    for name, value in variables.items():
        if name not in options.environment and is_for_development(name, value):
            message = f".env sets {name} for development, and is deployed: error pages may show secrets"
            yield Finding(message, location, f"give {name} its production value under `environment`")


def _check_document_root(options: AppOptions, tree: Tree, location: str) -> Iterator[Finding]:
    """Yield a finding if the option ``php`` is not an existing folder, or is above the real document root."""
    index_files = (
        name for name in (*tree.names, *tree.links) if posixpath.basename(name) in ("index.php", "index.html")
    )
    roots = sorted((posixpath.dirname(name) or "." for name in index_files), key=lambda root: (root.count("/"), root))
    usual_roots = [root for root in roots if root in ("public", "public_html", "htdocs", "web", "webroot", "www")]
    likely_roots = usual_roots or roots
    remedy = f"write `php: {likely_roots[0]}`" if likely_roots else "name the folder that contains index.php"
    if options.php != "." and not tree.may_have(options.php):
        is_version = re.fullmatch(r"[\d.]+", options.php)
        hint = "; `php` names the document root, not a version" if is_version else ""
        yield Finding(f"{quote_input(options.source)} has no folder {options.php}{hint}", location, remedy)
    elif options.php in tree.names:
        yield Finding(f"{options.php} is a file, but `php` must name a folder", location, remedy)
    elif options.php == "." and "." not in roots and usual_roots:
        yield Finding(
            f"the site is in {usual_roots[0]}, but visitors can fetch the files above it, too", location, remedy
        )


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the files that releases had before version 2.1."""
    if layer.name in spec.sources:
        change = "releases leave out what .git/info/exclude or your global git settings ignore"
        yield NewDefault(change, "if an application needs such a file, name it under `include`", "", since=(2, 1))
