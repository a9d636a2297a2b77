"""Find problems in the files of a PHP site before it runs, each with its location and remedy."""

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping

from holdfast.common.finding import Finding
from holdfast.common.grouping import group_by_key
from holdfast.config.fields import quote_input
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Layer, Spec
from holdfast.engines.app import htaccess
from holdfast.engines.app.php_syntax import find_calls, find_obsolete_code, line_at, mask_non_code
from holdfast.engines.app.private_files import find_private_files
from holdfast.engines.app.private_folders import private_folders
from holdfast.engines.app.spec import AppOptions, current_release
from holdfast.engines.app.written import PAGE_CACHE, written_folders

# Matches the path, up to the extension, of a file that may be a copy of the site. Such a file is in the top folder,
# or has "backup", "dump" or "export" in its path. Other archives are assumed to be downloads, or part of a plugin.
_SITE_COPY_STEM = r"(?i)([^/]*|(?!wp-content/(plugins|themes)/|(.*/)?vendor/).*(backup|dump|export).*)\."
_ARCHIVE = re.compile(_SITE_COPY_STEM + r"(7z|rar|tar|tgz|zip|tar\.\w+)")
_DUMP = re.compile(_SITE_COPY_STEM + r"(dump|sql|wpress)(\.(bz2|gz|xz|zst))?")
# Matches folders whose code is never run by a visitor's request.
_UNUSED_CODE_FOLDER = re.compile(r"(?i)(^|/)(docs?|examples?|samples?|stubs|tests?)/")
# Paths at which hosting providers keep sites.
_OLD_SERVER_PATH = re.compile(
    r"/(?:home\d?/[\w.-]+/(?:[\w.-]+/)*?(?:public_html|htdocs|httpdocs|www|web|logs|tmp|domains)\b"
    r"|(?:var/www|srv/www|srv/htdocs|usr/www|www/htdocs|homepages|customers/\w/\w|mnt/web\d+)/\w)[\w./-]*"
)
# Folders that are updated as a whole, such as a plugin or a library.
_THIRD_PARTY_FOLDER = re.compile(
    r"\b(?:components|lib|libraries|libs|plugins|themes|vendor)/[^/]+/|^wp-(?=admin/|includes/)"
)
_PICTURE = re.compile(r"(?i)\.(avif|gif|jpe?g|png|svg|webp)$")
_LOG_FILE_REMEDY = "remove the line: `holdfast logs` shows PHP's errors"
_BYTES_BY_SUFFIX = {"": 1, "k": 1024, "m": 1024**2, "g": 1024**3}
# File, line, problem and remedy.
SourceProblem = tuple[str, int, str, str]


def site_weaknesses(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Finding]:
    """Yield the findings in the source of a PHP site; nothing for other applications."""
    options = AppOptions.of(layer)
    if not options.php:
        return
    scripts = {
        name: tree.read(name) for name in tree.names if name.endswith(".php") and not _UNUSED_CODE_FOLDER.search(name)
    }
    config_files = {
        name: tree.read(name) for name in tree.names if posixpath.basename(name) in (".htaccess", ".user.ini")
    }
    problems = (
        *find_obsolete_code(scripts),
        *_find_old_paths(layer, scripts, config_files),
        *(problem for name, text in config_files.items() for problem in _check_directives(spec, layer, name, text)),
        *_check_mail(spec, layer, scripts),
    )
    yield from _group_findings(options.source, problems)
    yield from _find_site_copies(spec, layer, tree)
    yield from _check_folders(spec, layer, tree.names)
    yield from _find_closed_pictures(spec, layer, tree.names)


def _group_findings(source: str, problems: Iterable[SourceProblem]) -> Iterator[Finding]:
    """Merge the repetitions of a problem into one finding, because old code may have dozens of them.

    Each plugin or library gets its own finding, and all remaining files share one.
    """
    groups = group_by_key(
        ((message, _third_party_folder(name)), (name, line, remedy)) for name, line, message, remedy in problems
    )
    for (message, _), occurrences in groups.items():
        name, line, remedy = occurrences[0]
        duplicates = occurrences[1:]
        is_obsolete_code = message.startswith("PHP")
        if is_obsolete_code and re.search(r"\bwp-(admin|includes)/", name):
            remedy = "update WordPress"
        elif is_obsolete_code and (plugin := re.match(r"(?:.*/)?wp-content/(?:plugins|themes)/([^/]+)/", name)):
            remedy = f"update {plugin[1]}, or {remedy}"
        location = f"{posixpath.normpath(f'{source}/{name}')}:{line}"
        yield Finding(message + (f" (and {len(duplicates)} more like it)" if duplicates else ""), location, remedy)


def _third_party_folder(name: str) -> str:
    match = _THIRD_PARTY_FOLDER.search(name)
    return match[0] if match else ""


def _find_old_paths(
    layer: Layer, scripts: Mapping[str, str], config_files: Mapping[str, str]
) -> Iterator[SourceProblem]:
    message = "{} is a path of the old server"
    for name, text in scripts.items():
        if "vendor/" in name:
            continue
        for match in _OLD_SERVER_PATH.finditer(text):
            position = match.start()
            # Masking replaces comments with spaces.
            begins_string = text[position - 1] in "'\"" and mask_non_code(text, keep_strings=True)[position] != " "
            if begins_string and not _is_only_mentioned(text, position):
                remedy = _LOG_FILE_REMEDY if match[0].endswith("log") else "build the path from __DIR__"
                yield name, line_at(text, position), message.format(quote_input(match[0])), remedy
    for name, text in config_files.items():
        for directive in htaccess.parse_directives(text):
            if htaccess.SETS_MANAGED_SETTING.match(directive.text):
                continue
            path_match = _OLD_SERVER_PATH.search(directive.text)
            # Skip the comments of .user.ini (";"), and matches in the middle of a longer path.
            if path_match and directive.text[0] != ";" and directive.text[path_match.start() - 1] in " \t'\"=:":
                remedy = f"use the site's new path, {current_release(layer)}, or remove the line"
                yield name, directive.number, message.format(quote_input(path_match[0])), remedy


def _is_only_mentioned(text: str, position: int) -> bool:
    """Return whether the code only mentions the path at ``position``, and does not open it.

    That is assumed if the path is appended to another string, is compared with something, or is in a list of paths.
    """
    preceding_code = text[max(position - 60, 0) : position]
    return bool(re.search(r"(\.|==|!=|/.,|strpos\([^()]*,)\s*.\Z", preceding_code))


def _check_directives(spec: Spec, layer: Layer, name: str, text: str) -> Iterator[SourceProblem]:
    """Report the ignored or harmful directives in ``text``, the contents of the PHP or Apache file ``name``."""
    max_body_size = spec.edge.max_body_size
    is_in_writable_folder = any(name.startswith(f"{folder}/") for folder in AppOptions.of(layer).files)
    if is_in_writable_folder:
        for directive in htaccess.parse_directives(text):
            if htaccess.HTTPS.search(directive.text):
                remedy = "remove the rule: the edge sends everybody to HTTPS"
                yield name, directive.number, "%{HTTPS} is always off in a folder listed in `files`", remedy
    if name.endswith(".user.ini"):
        for match in htaccess.SETS_MANAGED_SETTING.finditer(text):
            yield name, line_at(text, match.start()), f"this overrides the cluster's {match[1]}", "remove the line"
    if is_in_writable_folder:
        return
    for setting in htaccess.parse_php_settings(text):
        if setting.name in htaccess.MANAGED_SETTINGS:
            message = f"{setting.name} is ignored: the cluster manages this setting"
            yield name, setting.line_number, message, "remove the line"
        elif setting.is_conditional:
            message = f"{setting.name} is ignored inside a section such as <Files>"
            yield name, setting.line_number, message, "move the line out of the section"
        elif setting.name == "upload_max_filesize" and 0 < _parse_size(max_body_size) < _parse_size(setting.value):
            message = f"the site allows uploads of {setting.value}, but the edge accepts only {max_body_size}"
            yield name, setting.line_number, message, f"give the edge `max_body_size: {setting.value.lower()}`"


def _parse_size(size: str) -> int:
    match = re.fullmatch(r"(\d{1,18})([kmg]?)", size.lower())
    return int(match[1]) * _BYTES_BY_SUFFIX[match[2]] if match else 0


def _find_first_call(scripts: Mapping[str, str], function: str) -> tuple[str, int] | None:
    """Return the file and line of the first call of a function, or None if there is none."""
    for name, text in scripts.items():
        if call := next(find_calls(text, function), None):
            return name, line_at(text, call.start())
    return None


def _check_mail(spec: Spec, layer: Layer, scripts: Mapping[str, str]) -> Iterator[SourceProblem]:
    if not spec.mail and AppOptions.of(layer).mail == "send":
        remedy = "name your mail service in the cluster file: `mail: {server, user, password, sender}`"
        # Every WordPress site sends mail, so without a call of mail(), point to line 1 of its configuration.
        wordpress_configs = ((name, 1) for name in scripts if posixpath.basename(name) == "wp-config.php")
        if location := _find_first_call(scripts, "mail") or next(wordpress_configs, None):
            yield *location, "the site sends mail, such as password resets, but no mail service is configured", remedy


def is_site_backup(name: str) -> bool:
    """Return whether a path in the document root looks like an archive of the site or a database dump."""
    return bool(_ARCHIVE.fullmatch(name) or _DUMP.fullmatch(name))


def _find_site_copies(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Finding]:
    """Report archives and dumps in the document root that look like copies of the site, and are not published."""
    options = AppOptions.of(layer)
    paths = (posixpath.relpath(f"/{name}", f"/{options.php}") for name in find_private_files(spec, layer, tree))
    if copies := [path for path in paths if is_site_backup(path) and not path.startswith(".")]:
        others = f" and {len(copies) - 1} more" if len(copies) > 1 else ""
        message = f"every release copies {quote_input(copies[0])}{others} to the servers needlessly"
        location = posixpath.normpath(f"{options.source}/{options.php}/{copies[0]}")
        yield Finding(message, location, "move copies of the site out of its folder")


def _check_folders(spec: Spec, layer: Layer, names: tuple[str, ...]) -> Iterator[Finding]:
    """Report read-only folders that the site needs to write to, and page caches that are local to each server."""
    options = AppOptions.of(layer)
    for folder in written_folders(names, options.php):
        overlaps_writable_folder = any(
            f"{folder}/".startswith(f"{writable}/") or writable.startswith(f"{folder}/") for writable in options.files
        )
        if not overlaps_writable_folder:
            location = posixpath.normpath(f"{options.source}/{folder}")
            yield Finding("the site writes to this folder, but it is read-only", location, f"add {folder} to `files`")
    for folder in options.local:
        if len(layer.hosts) > 1 and folder.endswith(PAGE_CACHE):
            message = f"editing a page clears the cache {folder} on one server only: the others show the old page"
            yield Finding(message, f"layers.{layer.name}.local", "take the folder out of `local`")


def _find_closed_pictures(spec: Spec, layer: Layer, names: tuple[str, ...]) -> Iterator[Finding]:
    """Report folders with pictures that are closed to visitors only because the file does not choose."""
    if "public" in layer.options.model_fields_set:
        return
    for folder in private_folders(spec, layer):
        if any(name.startswith(f"{folder}/") and _PICTURE.search(name) for name in names):
            remedy = f"if they should, write `public: [{folder}]`; if not, write `public: []`"
            yield Finding(f"visitors cannot see the pictures in {folder}", f"layers.{layer.name}.files", remedy)
