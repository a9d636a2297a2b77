"""Inspect an old WordPress site's folder and dump, and copy the site for a cluster. The old folder is not changed."""

import json
import os
import re
import shutil
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path, PurePosixPath

from holdfast.common.errors import KnownError
from holdfast.config.fields import quote_input
from holdfast.core.contract.hooks.dumps import Dumps, FitsColumn
from holdfast.core.contract.templates import render
from holdfast.engines.app.htaccess import SETS_MANAGED_SETTING
from holdfast.engines.app.site_check import is_site_backup
from holdfast.engines.app.written import written_folders
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_move import wp_config
from holdfast.features.app_move.addresses import Relocation
from holdfast.features.init.planning.first_file import LAB_VIP, MIN_SERVERS, Servers, lab_servers
from holdfast.features.init.planning.software import MYSQL
from holdfast.host import files
from holdfast.host.files import write

# Two comments in the generated cluster file. The first marks it as generated. The second marks it as a rehearsal: a
# trial move, with WordPress's cron switched off because the old site still runs.
HEADING = "# Written by `holdfast app move`."
REHEARSAL = "# A rehearsal: WordPress's cron rests."
# The layer's name, its source folder beside the cluster file, and the path of its live release on servers.
LAYER, SOURCE, LIVE_RELEASE = "app", "site", "/opt/holdfast/app/current"
CONFIG, DATABASE_DROP_IN, OBJECT_CACHE = "wp-config.php", "wp-content/db.php", "wp-content/object-cache.php"
MANUAL_ADVICE = "docs/how-to/move-in.md shows how to move the site by hand"
_EXAMPLE = Path(__file__).parents[2] / "demo-files/wordpress"
# Files in which WordPress and its plugins store the site's path.
_SETTINGS_FILE = re.compile(r"(wp-content/)?[^/]+\.php|(.*/)?(\.htaccess|\.user\.ini|php\.ini)")
# Tools on the operator's computer execute commands from hidden files, so a hidden file is copied only if needed.
# Two more names are left out: a file HEAD can make git treat its folder as a repository, and pyvenv.cfg can make
# editors treat its folder as a Python environment.
_ALLOWED_HIDDEN = r"(ht[\w.-]*|user\.ini|well-known|vite|gitignore|gitkeep)(/|$)"
_DEVELOPMENT_TOOL_FILE = re.compile(rf"(?is)(.*?/)??(\.(?!{_ALLOWED_HIDDEN})[^/]+|HEAD$|pyvenv\.cfg$)")
# Matches a redirect rule with its conditions and any comments. cPanel escapes most punctuation with a backslash.
_REDIRECT = re.compile(
    r"(?im)(?:^[ \t]*RewriteCond\b.*\n(?:[ \t\r]*(?:#.*)?\n)*+)++"
    r"[ \t]*RewriteRule\s+\S+\s+\"?https?\\?:(?:\\?/){2}(?P<host>www\.%\{HTTP_HOST}|[\w.\\-]+).*"
)
# A condition that is true for every host name except a given one.
_NEGATED_HOST_CONDITION = re.compile(r"(?im)^\s*RewriteCond\s+\"?%\{(HTTP_HOST|SERVER_NAME)}\"?\s+\"?!")
# A rule that tests more than host name and scheme, or matches only some paths, may be an access restriction.
_ACCESS_RESTRICTION = re.compile(
    r"(?im)^\s*(RewriteCond\s++\"?+(?!%\{(HTTP_HOST|HTTPS|HTTP:X-Forwarded-Proto|SERVER_NAME|SERVER_PORT)}"
    r"|%\{REQUEST_URI}\s+!)|RewriteRule\s+\S*\w)"
)
_THEME = re.compile(r"wp-content/themes/.*\.(css|html|js|json|php)")
# Matches the site's folder on the old server. The path must begin with a usual top-level directory, such as /home or
# /var, so that the path of a URL is not taken for a folder.
_OLD_SITE_FOLDER = re.compile(
    rb"(?<![\w/.-])(/(?:bitnami|customers|data|home\w*|hosting|kunden|mnt|nas|opt|srv|usr|var|web\w*|www)"
    rb"(?:/[\w.@-]+)+?)/(?:wp-content\b|wp-load\.php|wordfence-waf\.php)"
)
_ROOT_URL = re.compile(r"https?://([a-z0-9][a-z0-9.-]*(?::[0-9]+)?)/?")
# A post's GUID is not a link. If it changed, feed readers and newsletters would deliver all old posts again.
_GUID = re.compile(rb"https?://[^/\s]+/\?(?:p|page_id|post_type)=\S+")


@dataclass(frozen=True, slots=True)
class OldSite:
    """The folder of an old WordPress site.

    - ``names``: the relative paths of its files.
    - ``skipped_names``: the paths of its links and special files, which are not copied.
    - ``table_prefix``, ``constants``: the settings in its wp-config.php.
    """

    folder: Path
    names: tuple[str, ...]
    skipped_names: tuple[str, ...]
    table_prefix: str
    constants: Mapping[str, str]

    @property
    def data_folders(self) -> tuple[str, ...]:
        """The folders that the site writes to. A folder whose name the cluster file would refuse counts as code."""
        return tuple(folder for folder in written_folders(self.names) if re.fullmatch("[A-Za-z0-9._/-]+", folder))

    @property
    def code_files(self) -> tuple[str, ...]:
        """The files that belong in a release. The object cache is omitted: it would use the old cache server."""
        data_prefixes = tuple(f"{folder}/" for folder in self.data_folders)
        candidates = (name for name in self.names if not name.startswith(data_prefixes) and name != OBJECT_CACHE)
        return tuple(
            name for name in candidates if not _DEVELOPMENT_TOOL_FILE.match(name) and not is_site_backup(name)
        )

    @property
    def backups(self) -> tuple[str, ...]:
        """The archives and dumps among the site's code. They contain its keys, and visitors could download them."""
        data_prefixes = tuple(f"{folder}/" for folder in self.data_folders)
        return tuple(name for name in self.names if is_site_backup(name) and not name.startswith(data_prefixes))

    @property
    def tool_files(self) -> tuple[str, ...]:
        """The repositories and settings of development tools, which are not part of the site's code."""
        return tuple(sorted({match[0] for match in map(_DEVELOPMENT_TOOL_FILE.match, self.names) if match}))

    def has_files_to_import(self, folder: str) -> bool:
        """Return whether a folder has files to import.

        A cache folder is never imported, because its files contain the old address and the site regenerates them.
        """
        return not folder.endswith("cache") and any(name.startswith(f"{folder}/") for name in self.names)


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a site ran before the move.

    - ``hosts``: its old addresses as ``host[:port]``. The first is the one that the old site is configured to use.
    - ``folders``: the paths of its folder on the old servers.
    """

    hosts: tuple[str, ...]
    folders: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MoveOptions:
    """The destination of a site.

    - ``servers``: the real servers, or None for a lab (a test cluster on this computer).
    - ``host``: the site's new address.
    - ``acme``: the mail address for ordering a public certificate.
    - ``mail``: the options of the site's mail service.
    - ``is_rehearsal``: whether the old site still runs. The new site's cron is then off, as it always is in a lab.
    """

    servers: Servers | None = None
    host: str = ""
    acme: str = ""
    mail: Mapping[str, str] = field(default_factory=dict)
    is_rehearsal: bool = False

    def with_defaults(self, previous_options: "MoveOptions") -> "MoveOptions":
        """Return these options, with unset values taken from ``previous_options``."""
        return MoveOptions(
            self.servers or previous_options.servers,
            self.host or previous_options.host,
            self.acme or previous_options.acme,
            self.mail or previous_options.mail,
            self.is_rehearsal or previous_options.is_rehearsal,
        )


def read_old_site(folder: Path) -> OldSite:
    """Read a site's folder. Raises KnownError unless it is an ordinary WordPress site."""
    names, skipped_names = list[str](), list[str]()
    for parent, folder_names, file_names in os.walk(folder, onerror=_raise_walk_error):
        for path in (Path(parent, name) for name in (*file_names, *folder_names)):
            # A link could lead to any file of this computer, which the site would then serve.
            if path.is_symlink() or not (path.is_file() or path.is_dir()):
                skipped_names.append(path.relative_to(folder).as_posix())
            elif path.is_file():
                names.append(path.relative_to(folder).as_posix())
    if "wp-settings.php" not in names or not any(name.startswith("wp-content/") for name in names):
        raise KnownError(f"{folder} lacks WordPress's wp-settings.php or wp-content/: {MANUAL_ADVICE}")
    if CONFIG not in names:
        raise KnownError(f"{folder} has no {CONFIG}: copy it there. On the old server it may be in the parent folder")
    text = _read_latin1(folder / CONFIG)
    constants, prefix = wp_config.read_constants(text), wp_config.table_prefix(text)
    if constants.get("MULTISITE", "false").lower() not in ("false", "0"):
        raise KnownError(f"{folder} is a multisite network: {MANUAL_ADVICE}")
    if prefix is None or "DB_NAME" not in constants:
        raise KnownError(f"{folder / CONFIG} does not set DB_NAME and $table_prefix directly: {MANUAL_ADVICE}")
    return OldSite(folder, tuple(sorted(names)), tuple(sorted(skipped_names)), prefix, constants)


def _read_latin1(path: Path) -> str:
    """Read a file as Latin-1, so that every byte can be written back unchanged."""
    return path.read_bytes().decode("latin-1")


def find_origin(site: OldSite, dump: InputFile, dumps: Dumps) -> Origin:
    """Find a site's old addresses and folders. Raises KnownError for another site's dump, or a site in a subpath."""
    assert dumps.texts
    table, urls, folders = f"{site.table_prefix}options", dict[bytes, str](), set[bytes]()
    # In each row of the options table, the option's name is directly followed by its value.
    for name, text in pairwise(dumps.texts(dump.pieces(), table)):
        folders.update(_OLD_SITE_FOLDER.findall(text))
        if name in (b"home", b"siteurl") and text.startswith(b"http"):
            urls.setdefault(name, text.decode(errors="replace"))
    if b"home" not in urls:
        raise KnownError(f"{dump.path} has no table {table} with the site's address: is it the dump of this site?")
    url_constants = (site.constants.get(name, "") for name in ("WP_HOME", "WP_SITEURL"))
    # A constant may also be a PHP expression, which cannot be evaluated here.
    literal_urls = [value for value in url_constants if re.fullmatch(r"https?://[\w.:/-]+", value)]
    hosts = []
    for url in literal_urls + [urls[name] for name in sorted(urls)]:
        if not (match := _ROOT_URL.fullmatch(url.lower())):
            raise KnownError(f"WordPress is at {quote_input(url)}, not at the root of a domain: {MANUAL_ADVICE}")
        if match[1] not in hosts:
            hosts.append(match[1])
    for settings_file in filter(_SETTINGS_FILE.fullmatch, site.code_files):
        folders.update(_OLD_SITE_FOLDER.findall((site.folder / settings_file).read_bytes()))
    return Origin(tuple(hosts), tuple(sorted(folder.decode() for folder in folders - {LIVE_RELEASE.encode()})))


def copy_code(site: OldSite, origin: Origin, target: Path) -> tuple[str, ...]:
    """Create the source folder of a release atomically; return the files that differ from the old site's."""
    new_texts = {
        name: text
        for name in filter(_SETTINGS_FILE.fullmatch, site.code_files)
        if (text := _rewrite_settings(site, origin, name))
    }
    if DATABASE_DROP_IN not in site.names:
        new_texts[DATABASE_DROP_IN] = _read_latin1(_EXAMPLE / DATABASE_DROP_IN)
    with files.temporary_folder(target.resolve().parent) as temp_dir:
        for name in {*site.code_files, *new_texts}:
            (temp_dir / name).parent.mkdir(parents=True, exist_ok=True)
            if name in new_texts:
                write(temp_dir / name, new_texts[name].encode("latin-1"))
            else:
                shutil.copyfile(site.folder / name, temp_dir / name)
        files.move(temp_dir, target.resolve())
    return tuple(sorted(new_texts))


def _rewrite_settings(site: OldSite, origin: Origin, name: str) -> str:
    """Return a settings file rewritten for the cluster, or "" if it needs no change."""
    old_text = _read_latin1(site.folder / name)
    if name.endswith(".php"):
        new_text = wp_config.relocate_paths(old_text, origin.folders, len(PurePosixPath(name).parts) - 1)
    else:
        old_folders = "|".join(map(re.escape, sorted(origin.folders, key=len, reverse=True)))
        new_text = re.sub(rf"(?:{old_folders})(?=/)", LIVE_RELEASE, old_text) if old_folders else old_text
        new_text = without_canonical_redirect(SETS_MANAGED_SETTING.sub("\n", new_text), origin.hosts)
    new_text = wp_config.rewrite_config(new_text) if name == CONFIG else new_text
    return new_text if new_text != old_text else ""


def without_canonical_redirect(text: str, hosts: Iterable[str]) -> str:
    """Comment out the `.htaccess` rules that redirect visitors from all other host names to the site's own name.

    The site's own name is one of ``hosts``, or the requested name with "www." in front. Such rules would redirect
    visitors away from a new address or a staging copy. WordPress redirects to its configured address anyway.
    """
    own_names = {*hosts, "www.%{http_host}"}

    def comment_out(rule: re.Match[str]) -> str:
        is_to_own_name = rule["host"].replace("\\", "").lower() in own_names
        if not is_to_own_name or not _NEGATED_HOST_CONDITION.search(rule[0]) or _ACCESS_RESTRICTION.search(rule[0]):
            return rule[0]
        note = "Disabled, because WordPress already performs this redirect:\n"
        return "".join(f"# {line}" for line in (note, *rule[0].splitlines(keepends=True)))

    return _REDIRECT.sub(comment_out, text)


def is_copy(folder: Path) -> bool:
    """Return whether `copy_code` created this folder."""
    return (folder / CONFIG).is_file() and wp_config.REWRITTEN_MARKER in _read_latin1(folder / CONFIG)


def find_mentions(folder: Path, names: Iterable[str], host: str) -> Iterator[str]:
    """Yield FILE:LINE for each settings or theme file that mentions ``host``."""
    # In a rewrite rule, the dots of a host name may be escaped. Lines that are commented out are skipped.
    host_pattern = re.escape(host.removeprefix("www.")).replace(r"\.", r"\\?\.")
    pattern = re.compile(r"(?im)^(?!# ).*?" + host_pattern)
    for name in names:
        if (_SETTINGS_FILE.fullmatch(name) or _THEME.fullmatch(name)) and (folder / name).is_file():
            text = _read_latin1(folder / name)
            if match := pattern.search(text):
                line = text.count("\n", 0, match.start()) + 1
                yield f"{name}:{line}"


class DumpRewriter:
    """Rewrites a dump's text values for the new address and folder.

    For each table it counts the values that it changed, and those that it had to skip.
    """

    def __init__(self, site: OldSite, origin: Origin, host: str) -> None:
        self._relocate = Relocation(origin.hosts, host, origin.folders, LIVE_RELEASE)
        self._posts_table = f"{site.table_prefix}posts"
        self.changed_counts, self.skipped_counts = Counter[str](), Counter[str]()

    def __call__(self, table: str, text: bytes, fits: FitsColumn) -> bytes:
        """Return the text to load: rewritten, or unchanged if the result would be corrupt or would not fit."""
        new_text = text if table == self._posts_table and _GUID.fullmatch(text) else self._relocate(text)
        if new_text == text:
            return text
        if new_text and fits(new_text):
            self.changed_counts[table] += 1
            return new_text
        self.skipped_counts[table] += 1
        return text


def render_cluster_file(name: str, site: OldSite, options: MoveOptions) -> str:
    """Return the text of the cluster file for a site."""
    servers, host = options.servers or lab_servers(MIN_SERVERS), options.host or LAB_VIP
    edge_options = (f"{key}: {_quote(text)}" for key, text in (("vip", servers.vip), ("acme", options.acme)) if text)
    # The data is kept on three servers, because four copies tolerate no more failures than three.
    data_hosts = ", ".join(sorted(servers.hosts)[:MIN_SERVERS])
    hosts_option = f", hosts: [{data_hosts}]" if len(servers.hosts) > MIN_SERVERS else ""
    return render(
        __package__,
        "cluster.yaml.j2",
        heading=HEADING,
        name=name,
        servers=servers,
        mail={key: _quote(text) for key, text in options.mail.items() if text},
        edge=f"{{{', '.join(edge_options)}}}",
        source=SOURCE,
        rehearsal=REHEARSAL if options.is_rehearsal or not options.servers else "",
        address=host,
        domains=_list_domains(host),
        folders=map(_quote, site.data_folders),
        engine=MYSQL.engine,
        on_three=hosts_option,
    )


def _list_domains(host: str) -> tuple[str, ...]:
    """Return a site's names with and without www (WordPress redirects one of them); none for an IP address."""
    if re.fullmatch(r"[\d.]+", host):
        return ()
    if host.startswith("www."):
        return host, host.removeprefix("www.")
    return (host, f"www.{host}") if host.count(".") == 1 else (host,)


def _quote(text: str) -> str:
    """Return a text as a YAML scalar. Only addresses and paths are left unquoted."""
    return text if re.fullmatch(r"\w[\w.@-]*[./@][\w./@-]*\w", text) else json.dumps(text)


def _raise_walk_error(error: OSError) -> None:
    """Raise an error from `os.walk`, which would otherwise treat an unreadable folder as empty."""
    raise error
