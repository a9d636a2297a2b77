"""Make `.htaccess` files work as they did at a hosting provider. Runs as the site's user when the site starts.

htaccess ROOT APACHE_CONF FOLDER WRITABLE_FOLDER…

It reads the `.htaccess` files below the document root ROOT, and writes FOLDER/htaccess.conf for Apache and
FOLDER/htaccess.ini for PHP. It reads nothing in the writable folders, where a visitor may have uploaded a `.htaccess`
file. The generated files solve four problems:

- `%{HTTPS}` is always off, because it describes the connection from the edge to Apache, and no directive can set it.
  So a `.htaccess` file that tests this variable is replaced by a `<Directory>` section, which tests whether the
  visitor used HTTPS.
- `php_value` and `php_flag` work only if PHP is an Apache module. So they are translated into settings of PHP-FPM.
- An uploaded `.htaccess` file can read variables, which often hold passwords. So FOLDER/uploads.conf undoes `SetEnv`
  in the writable folders, and FOLDER/variables lists the only environment variables that Apache needs.
- The edge may share an asset only if no `.htaccess` file above it tells visitors apart. So each file that is known
  not to do so gets a mark, FOLDER/impartial-DIGEST. Apache looks for the marks at each request.
"""

import hashlib
import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.engines.app.htaccess import HTTPS, MANAGED_SETTINGS, Setting, parse_directives, parse_php_settings
from holdfast.engines.app.impartial_rules import is_impartial
from holdfast.host import commands
from holdfast.host.errors import HostError

APACHE, TIMEOUT_S = "/usr/sbin/apache2", 60.0
VISITOR_HTTPS_RULES = (
    "SetEnvIf Request_URI ^ VISITOR_HTTPS=off\nSetEnvIf X-Forwarded-Proto ^https$ VISITOR_HTTPS=on\n"
)
# Folder names that need no quoting in htaccess.conf or htaccess.ini. Other folders are not searched.
_PLAIN_NAME = re.compile(r"[\w.+@-]+")
_READS_VARIABLE = re.compile(r"""(?i)(?:\$\{|env:|env\(\s*['"])(\w+)""")
_SETS_VARIABLE = re.compile(r"""(?im)^\s*SetEnv\s+['"]?([\w.:-]+)""")
# PHP code that prints the names of the settings that may be changed per directory. Only these are translated, because
# an obsolete setting could keep PHP from starting.
LIST_CHANGEABLE_SETTINGS = (
    'foreach (ini_get_all() as $name => $info) if ($info["access"] & INI_PERDIR) echo $name, "\\n";'
)


def format_ini_settings(folder: Path, root: Path, text: str, changeable: Collection[str]) -> str:
    """Return the PHP settings in ``text``, the `.htaccess` file of ``folder``, in ini syntax.

    The settings of the document root ``root`` get no section header, so they must come first in the ini file.
    """
    applicable = (
        setting for setting in parse_php_settings(text) if setting.name in changeable and _should_apply(setting)
    )
    directives = "".join(f"{setting.name} = {_quote(setting.value)}\n" for setting in applicable)
    return f"[PATH={folder}]\n{directives}" if directives and folder != root else directives


def _should_apply(setting: Setting) -> bool:
    if setting.is_conditional or setting.name in MANAGED_SETTINGS:
        return False
    # Skip a setting that names a missing file, such as one on the old server: it would break every page.
    is_file_path = setting.value.startswith("/") and setting.name != "session.cookie_path"
    return not is_file_path or os.path.lexists(setting.value)


def _quote(value: str) -> str:
    return '"' + re.sub(r'(["\\$])', r"\\\1", value) + '"'


def to_directory_section(folder: Path, text: str, known_directives: Collection[str]) -> str:
    """Return a `<Directory>` section that replaces ``text``, the `.htaccess` file of ``folder``.

    Unknown directives are left out, because Apache tolerates them only in `.htaccess` files.
    """

    def is_known(line: str) -> bool:
        # Apache lists a section as "<name", which must also match the closing tag "</name>".
        name = re.split(r"[\s>]", line.replace("</", "<", 1))[0]
        return name.lower() in known_directives

    known_lines = (
        directive.text
        for directive in parse_directives(text)
        if is_known(directive.text) and all(map(is_known, directive.sections))
    )
    rules = HTTPS.sub("%{ENV:VISITOR_HTTPS}", "\n".join(known_lines))
    # "AllowOverride None" disables the original file. The second section enables `.htaccess` again in subfolders.
    section = f'<Directory "{folder}">\nAllowOverride None\n{rules}\n</Directory>\n'
    return f'{section}<Directory "{folder}/*">\nAllowOverride All Nonfatal=Unknown\n</Directory>\n'


def find_htaccess_files(folder: Path, writable_folders: Collection[str]) -> Iterator[tuple[Path, str]]:
    """Yield each folder that has a `.htaccess` file, with the file's text, parents first."""
    with os.scandir(folder) as entries:
        sorted_entries = sorted(entries, key=lambda entry: (entry.name != ".htaccess", entry.name))
    for entry in sorted_entries:
        if entry.name == ".htaccess" and entry.is_file():
            yield folder, Path(entry).read_text(encoding="utf-8", errors="surrogateescape")
        elif (
            entry.is_dir(follow_symlinks=False)
            and entry.path not in writable_folders
            and _PLAIN_NAME.fullmatch(entry.name)
        ):
            with suppress(PermissionError):
                yield from find_htaccess_files(Path(entry), writable_folders)


def hide_variables(rules: str, output_dir: Path, writable_folders: Collection[str]) -> None:
    """Write the files ``uploads.conf`` and ``variables``, which hide variables from uploaded `.htaccess` files.

    ``rules`` is the text of all the site's own `.htaccess` files.
    """
    unset = "".join(f"UnsetEnv {name}\n" for name in _SETS_VARIABLE.findall(rules))
    sections = (f'<Directory "{folder}">\n{unset}</Directory>\n' for folder in writable_folders)
    _write(output_dir / "uploads.conf", "".join(sections))
    _write(output_dir / "variables", "".join(f"{name}\n" for name in _READS_VARIABLE.findall(rules)))


def mark_impartial_files(folders: Iterable[Path], output_dir: Path) -> None:
    """Leave a mark for the `.htaccess` file of each folder, if it treats all visitors equally."""
    for folder in folders:
        content = (folder / ".htaccess").read_bytes()
        if is_impartial(content.decode(errors="replace")):
            # Apache's expressions have no newer digest.
            _write(output_dir / f"impartial-{hashlib.sha1(content, usedforsecurity=False).hexdigest()}", "")


def main(root: Path, conf: str, output_dir: Path, writable_folders: Collection[str]) -> None:
    """Write all generated files into ``output_dir``. Raises HostError.

    If Apache refuses a `<Directory>` section, that section is left out, and the `.htaccess` file stays in force.
    """
    texts = dict(find_htaccess_files(root, writable_folders))
    hide_variables("\n".join(texts.values()), output_dir, writable_folders)
    mark_impartial_files(texts, output_dir)
    if texts_with_php := {folder: text for folder, text in texts.items() if any(parse_php_settings(text))}:
        changeable = commands.output(("php", "-r", LIST_CHANGEABLE_SETTINGS), TIMEOUT_S).split()
        sections = (format_ini_settings(folder, root, text, changeable) for folder, text in texts_with_php.items())
        _write(output_dir / "htaccess.ini", "".join(sections))
    if texts_with_https := {folder: text for folder, text in texts.items() if HTTPS.search(text)}:
        directive_list = commands.output((APACHE, "-e", "error", "-f", conf, "-L"), TIMEOUT_S)
        known_directives = set(re.findall(r"(?m)^[^\s>]+", directive_list.lower()))
        accepted_conf = VISITOR_HTTPS_RULES
        for folder, text in texts_with_https.items():
            candidate = accepted_conf + to_directory_section(folder, text, known_directives)
            _write(output_dir / "htaccess.conf", candidate)
            syntax_check = commands.run((APACHE, "-e", "error", "-f", conf, "-t"), TIMEOUT_S)
            if syntax_check.ok:
                accepted_conf = candidate
            else:
                _write(output_dir / "htaccess.conf", accepted_conf)
                print(f"%{{HTTPS}} stays off in {folder}/.htaccess: {syntax_check.failure}", file=sys.stderr)


def _write(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8", errors="surrogateescape")


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]), set(sys.argv[4:]))
    except (HostError, OSError) as error:
        sys.exit(f".htaccess files: {error}")
