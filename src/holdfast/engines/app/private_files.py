"""Decide which files in the document root of a static or PHP site are served. All others are private.

Apache applies the rule to each request, so it covers files that a build or the site writes later. The patterns mean
the same to Apache and to Python. They say what is served: if a match fails for any reason, the file stays private.
"""

import posixpath
import re
from collections.abc import Iterator

from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import quote_input
from holdfast.config.new_defaults import NewDefault
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.engines.app.private_folders import private_folders
from holdfast.engines.app.spec import AppOptions


def _any_of(*texts: str) -> str:
    """Return a pattern that matches one of the space-separated patterns in ``texts``."""
    return f"(?:{'|'.join(' '.join(texts).split())})"


# Types that are made for visitors.
_WEB_TYPE = _any_of(
    "html? xhtml css m?js cjs map wasm webmanifest appcache xslt? rss atom rdf opml",
    "woff2? ttf otf ttc eot",
    "a?png jpe?g jpe jfif gif webp avif jxl svgz? ico cur bmp tiff? hei[cf] psd xcf eps ai",
    "mp[34] m4[abrsv] aac og[agv] opus wav flac midi? wm[av] mk[av] web[am] mov qt avi mpe?g 3gpp? 3g2 flv asf swf",
    "m3u8? mpd vtt srt dfxp lottie riv glb gltf usdz stl ktx2? hdr exr glsl frag vert",
    "pdf epub mobi o?xps rtf doc[mx]? dot[mx] pp[st][mx]? pot[mx] od[gpt] pages",
    "pagefind pf_fragment pf_index pf_meta unityweb pck",
)
# Types that may just as well hold a site's data or settings. Their names decide.
_DATA_TYPE = _any_of(
    "txt md json jsonld geojson topojson xml xsd [ct]sv xls[bmx]? xltx ods numbers",
    "ics vcf gpx km[lz] pbf asc sig sha256 inv ts bin data",
)
# Types that may hold anything. They are served only from folders for downloads.
_ARCHIVE_TYPE = _any_of("zip 7z rar tar tgz gz bz2 xz zst apk deb rpm dmg pkg exe msi appimage")
_DOWNLOAD_FOLDER = _any_of(
    r"(?!.*wp-content/)(?:.*/)?"
    + _any_of("downloads?/ uploads?/ media/ files/ fileadmin/ attachments/ avatars/ releases/ storage/(?!app/)"),
    # Only the media library: the folders beside it belong to plugins, many of which keep backups there.
    r"(?:.*/)?wp-content/uploads/(?:sites/\d+/)?(?:\d{4}/\d\d/)?[^/]*$",
)

_HIDDEN = r"(?:.*/)?\.(?!well-known/)"
_OLD_VERSION = _any_of(r".*\.(?:bak|backup|old|orig)\d*[./] .*~/")
_COPY = _any_of(_OLD_VERSION, r".*\.php(?![a-z])[^/]*$ (?:.*/)?wp-config(?!-[a-z-]+\.html$)[^/]*$")
# A private type in front of a harmless one, as in dump.sql.zip.
_PRIVATE_TYPE = _any_of("sql sqlite3? db rdb wpress env log key pem pfx p12 jks kdbx ini conf cfg ya?ml toml inc")
_WRAPPED = rf".*\.{_PRIVATE_TYPE}\.[^/]*$"
_CREDENTIALS = ".*" + _any_of(
    r"secrets?(?![a-z]) credential (?<!change-)(?<!forgot-)(?<!reset-)passw(?:or)?d service.?account adminsdk",
    r"(?:api|priv|private).?key id_(?:dsa|ecdsa|ed25519|rsa)",
    r"(?<!public)(?<!design)[-_](?:keys?|tokens?)\.(?:json|txt)$ (?<![^/])(?:auth|composer)\.json$",
)
_BACKUP = ".*" + _any_of(
    r"back(?:-|wp)?up dumps?(?![a-z]) errorlog \.wordpress\.\d",
    # These must be whole words: "db" occurs in many hashes.
    r"(?<![a-z\d])(?:bak|databases?|db(?!\d)|exports?|logs?|(?:my)?sql|private|snapshots?)(?![a-z])",
)
_SITE_ARCHIVE = (
    r"(?:.*[^a-z\d])?"
    + _any_of("(?:web)?site www htdocs httpdocs html wordpress wp-content uploads")
    + rf"(?:[\d_-]|old|new|copy|full|live|prod|final|files)*(?:\.{_ARCHIVE_TYPE})+$"
)
_SETTINGS = _any_of(
    r"(?:.*[^a-z\d])?(?:(?:app|db|js|ts)?(?:config|settings)|conf|configuration|env|composer|phpunit|phpinfo)(?![a-z])",
    r"(?:.*/)?(?:auth|keys?|local|package|package-lock|parameters|requirements|sftp|tokens?)\.[^/]*$",
)
# Generators name these files after a page, which may be about backups or passwords.
_PAGE_DATA = _any_of(
    r"(?:(?![^/]*(?:back-?up|dump))[^/]*/)*"
    + _any_of("_next _nuxt _sources page-data i18n lang languages locales? translations")
    + r"/(?!(?:.*/)?(?:secrets?|credentials)\.[^/]*$)",
    "(?:.*/)?"
    + _any_of(r"(?:atom|feed|index|rss|[^/]*sitemap[^/]*)\.xml _payload\.json __data\.json index\.txt")
    + "$",
)
# Settings in these folders are meant for browsers and other clients.
_CLIENT_FOLDER = r"(?:.*/)?(?:assets|\.well-known)/"
_NO_SECRET = f"(?!{_WRAPPED}|{_CREDENTIALS}|{_BACKUP})"
# WordPress's page caches write index.html_gzip.
_CACHED = r"(?:_br|_gzip)?"
_COMPRESSED = rf"(?:\.(?:br|gz|zst))?{_CACHED}"

# The files that are served from any folder, unless they are hidden or a copy.
_KNOWN_FILES = (
    rf".*\.{_WEB_TYPE}{_COMPRESSED}",
    rf"{_NO_SECRET}(?:(?={_CLIENT_FOLDER})|(?!{_SETTINGS})).*\.{_DATA_TYPE}{_CACHED}",
    rf"(?={_PAGE_DATA})(?!{_WRAPPED}).*\.(?:json|txt|xml)",
    r"(?:.*/)?_framework/[^/]*\.(?:blat|dat|dll)",
    # Other compressed data is most likely a dump.
    rf"{_NO_SECRET}.*(?:sitemap[^/]*\.xml|\.data){_COMPRESSED}",
    # Standards give these no extension.
    rf"(?:.*/)?\.well-known/(?:acme-challenge/|{_NO_SECRET}(?:.*/)?)[\w-]+",
    r"(?:.*/)?(?:apple-app-site-association|copying|licen[cs]e|notices?)",
)
# A folder for downloads also serves archives, and uploads that are stored under a number or a plain name.
_DOWNLOAD = rf"{_NO_SECRET}(?!{_SITE_ARCHIVE}|{_SETTINGS}).*(?:\.{_ARCHIVE_TYPE}|/[a-z\d-]+)"
# The scripts that a PHP site runs.
_SCRIPT = rf"(?!{_HIDDEN}|(?i:{_OLD_VERSION})).*\.php"
# A file without an extension is served if it begins like a page. Keys and programs have no extension either.
_PAGE = f"(?i:(?!{_HIDDEN}|{_COPY})(?:.*/)?[^./~]+)"
_PAGE_START = r"(?i)^\s*<(?:!doctype\s+html|html)"
# Apache reads the whole file to see its start.
_MAX_PAGE_BYTES = 2_000_000
# An entry of the option ``public``. Other characters have a meaning in Apache's configuration.
_ENTRY = re.compile(r"(?=.{1,200}$)(?:(?!\.\.?(?:/|$))[\w.*+~=,() -]+(?:/(?!$)|$))+")
_MAX_LISTED_FILES = 12
# Apache reads no pattern of more than 8 kB.
_MAX_DOMAINS = 20


def _served_patterns(options: AppOptions) -> list[str]:
    """Return patterns for the paths of the files that are served or run, relative to the document root."""
    entries = [_entry_pattern(path) for entry in options.public if (path := _served_path(options, entry))]
    download_folders = (_DOWNLOAD_FOLDER, *(f"{entry}/" for entry in entries))
    # An archive that is named after the site is a copy of it.
    bare_domains = (re.sub(r"^(\*|www)\.", "", domain) for domain in options.domains[:_MAX_DOMAINS])
    names = "|".join(sorted(set(map(re.escape, bare_domains))))
    download = rf"(?!.*(?:{names})[^/]*$){_DOWNLOAD}" if names else _DOWNLOAD
    known_files = (*_KNOWN_FILES, *(f"(?={folder}){download}" for folder in download_folders))
    scripts = [_SCRIPT] if options.php else []
    return [*scripts, *(f"(?i:(?!{_HIDDEN}|{_COPY}){pattern})" for pattern in known_files), *entries]


def _entry_pattern(path: str) -> str:
    """Translate a path in which * stands for any text, except the dot that begins a hidden name."""
    return r"(?:[^.]|(?<=[^/])\.)*".join(map(re.escape, re.split(r"\*+", path)))


def _served_path(options: AppOptions, entry: str) -> str:
    """Return an entry of the option ``public`` as a path in the document root; "" if it lies outside."""
    root = options.php or options.static
    if entry.startswith("*") or (options.package and not entry.startswith("/")):
        return entry
    path = posixpath.relpath(f"/{entry.lstrip('/')}", f"/{root.lstrip('/')}")
    return "" if path.partition("/")[0] in (".", "..") else path


def apache_condition(options: AppOptions, root: str) -> str:
    """Return an Apache expression that is true if a request is for a private file in the folder ``root``."""
    file = "%{REQUEST_FILENAME}"

    def matches(pattern: str) -> str:
        return f"{file} =~ m#^{re.escape(root)}/{pattern}$#"

    is_page = f"{matches(_PAGE)} && filesize({file}) -lt {_MAX_PAGE_BYTES} && file({file}) =~ m#{_PAGE_START}#"
    is_served = " \\\n    || ".join((*map(matches, _served_patterns(options)), is_page))
    return f"-f {file} && !({is_served})"


def find_private_files(spec: Spec, layer: Layer, tree: Tree) -> list[str]:
    """Return the files of a source that lie in the document root, but are neither served nor run."""
    options, flags = AppOptions.of(layer), re.ASCII | re.DOTALL
    served = re.compile("|".join(_served_patterns(options)), flags)
    closed_folders = tuple(f"{folder}/" for folder in private_folders(spec, layer))
    prefix = f"{options.php or options.static}/".removeprefix("./")

    def is_served(name: str) -> bool:
        path = name.removeprefix(prefix)
        if name.startswith(closed_folders):
            return False
        if served.fullmatch(path):
            return True
        return bool(re.fullmatch(_PAGE, path, flags) and re.match(_PAGE_START, tree.read(name), flags))

    return [name for name in tree.names if name.startswith(prefix) and not is_served(name)]


def check_public(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse the entries of the option ``public`` that could publish nothing."""
    options, location = AppOptions.of(layer), ("layers", layer.name, "public")
    root = options.php or options.static
    if options.public and not root:
        yield Problem(location, "only a PHP site or a static site serves files", "remove it")
        return
    for entry in options.public:
        if entry in (*options.files, *options.writable):
            continue
        if not _ENTRY.fullmatch(entry):
            hint = "write a path such as downloads/app.zip, with * in place of special characters"
            yield Problem(location, f"{quote_input(entry)} is not a plain path in the site", hint)
        elif not _served_path(options, entry):
            hint = f"write its path from the top of the source, such as {root}/{posixpath.basename(entry)}"
            message = f"{quote_input(entry)} is not among the folders under `files`, nor in the document root {root}"
            yield Problem(location, message, hint)
        elif folder := next((name for name in private_folders(spec, layer) if entry.startswith(f"{name}/")), ""):
            yield Problem(location, f"{quote_input(entry)} is in the closed folder {folder}", "list that folder too")


def check_private_files(spec: Spec, layer: Layer, tree: Tree) -> Iterator[Finding]:
    """Name the files of a site that visitors cannot fetch, and the entries of ``public`` that match nothing."""
    options, location = AppOptions.of(layer), f"layers.{layer.name}.public"
    if not (options.php or options.static):
        return
    # Nobody expects a hidden file, such as .htaccess, to be served.
    if names := [name for name in find_private_files(spec, layer, tree) if not re.match(_HIDDEN, name)]:
        remedy = (
            "list those that are meant for visitors under `public`, and those that no server needs under `exclude`"
        )
        yield Finding(f"these files are not served: {_summarize(names)}", location, remedy, Severity.LOW)
    if options.build or "package.json" in tree.names or "composer.json" in tree.names:
        return
    written_folders = tuple(f"{folder}/" for folder in options.files)
    for entry in options.public:
        if "*" not in entry and not f"{entry}/".startswith(written_folders) and not tree.may_have(entry):
            message = f"{quote_input(entry)} is not among the folders under `files`, nor in the source"
            yield Finding(message, location, "write its path from the top of the source")


def _summarize(names: list[str]) -> str:
    """List the files that are nearest to the top, and the types of the others: libraries bring hundreds."""
    names = sorted(names, key=lambda name: (name.count("/"), name))
    listed, others = ", ".join(map(quote_input, names[:_MAX_LISTED_FILES])), names[_MAX_LISTED_FILES:]
    types = sorted({posixpath.splitext(name)[1] or posixpath.basename(name) for name in others})
    return f"{listed} and {len(others)} more ({', '.join(map(quote_input, types))})" if others else listed


def new_defaults(_spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the files that visitors could fetch, or get from the edge's cache, before version 2.1."""
    options = AppOptions.of(layer)
    if options.php or options.static:
        yield NewDefault(
            f"{layer.name} serves only the known types of web files, and archives only from folders for downloads",
            f"other files are refused until layers.{layer.name}.public names them; `holdfast check` lists those in "
            "the source, but sees neither uploads nor what a build writes, such as a config.json",
            "",
            since=(2, 1),
        )
    if options.php:
        yield NewDefault(
            f"the edge caches scripts, styles and fonts of {layer.name} only if no rule can depend on the visitor",
            "more requests reach Apache: for assets below such a .htaccess file, under `files`, or sent by PHP",
            "",
            since=(2, 1),
        )
