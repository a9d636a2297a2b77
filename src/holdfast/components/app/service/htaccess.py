#!/usr/bin/python3 -Es
"""Makes `.htaccess` files mean here what they meant at a hoster. It runs at a site's start, as the site's user.

htaccess ROOT APACHE_CONF FOLDER WRITTEN…

It writes FOLDER/htaccess.conf for Apache, and FOLDER/htaccess.ini for PHP. It reads nothing in the folders WRITTEN,
where a visitor may have brought such a file.

- `%{HTTPS}` describes Apache's own connection, and no directive changes that. So a file that tests it becomes a
  `<Directory>` section, which tests how the visitor came to the edge.
- `php_value` and `php_flag` belong to PHP inside of Apache. They become settings of PHP's process manager.
- An uploaded file can read variables, which often hold passwords. FOLDER/uploads.conf undoes `SetEnv` in the folders
  WRITTEN, and FOLDER/variables names the environment variables that Apache needs.
"""

import os
import re
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands
from holdfast.host.errors import Failed
from holdfast.model.htaccess import HTTPS, OURS, Setting, lines, settings

APACHE, TIMEOUT_S = "/usr/sbin/apache2", 60.0
VISITOR = "SetEnvIf Request_URI ^ VISITOR_HTTPS=off\nSetEnvIf X-Forwarded-Proto ^https$ VISITOR_HTTPS=on\n"
# Names that need no quoting in either file.
_PLAIN = re.compile(r"[\w.+@-]+")
_READS_VARIABLE = re.compile(r"""(?i)(?:\$\{|env:|env\(\s*['"])(\w+)""")
_SETS_VARIABLE = re.compile(r"""(?im)^\s*SetEnv\s+['"]?([\w.:-]+)""")
# Prints the settings that a directory may change. With some that were removed, PHP would not start.
CHANGEABLE = 'foreach (ini_get_all() as $name => $each) if ($each["access"] & INI_PERDIR) echo $name, "\\n";'


def ini(folder: Path, root: Path, text: str, changeable: Collection[str]) -> str:
    """Return a file's settings in PHP's words. Those of the document root must come first: they have no section."""
    found = (each for each in settings(text) if each.name in changeable and _is_obeyed(each))
    words = "".join(f"{each.name} = {_quoted(each.value)}\n" for each in found)
    return f"[PATH={folder}]\n{words}" if words and folder != root else words


def _is_obeyed(setting: Setting) -> bool:
    # A file of the old server would break every page.
    is_gone = setting.value.startswith("/") and not os.path.lexists(setting.value)
    return not (setting.partial or setting.name in OURS or (is_gone and setting.name != "session.cookie_path"))


def _quoted(value: str) -> str:
    return '"' + re.sub(r'(["\\$])', r"\\\1", value) + '"'


def section(folder: Path, text: str, known: Collection[str]) -> str:
    """Return a file as a section that Apache reads in its place. Unknown directives are passed over, as in a file."""

    def is_known(line: str) -> bool:
        return re.split(r"[\s>]", line.replace("</", "<", 1))[0].lower() in known

    kept = (each.text for each in lines(text) if all(map(is_known, (each.text, *each.inside))))
    rules = HTTPS.sub("%{ENV:VISITOR_HTTPS}", "\n".join(kept))
    own = f'<Directory "{folder}">\nAllowOverride None\n{rules}\n</Directory>\n'
    return f'{own}<Directory "{folder}/*">\nAllowOverride All Nonfatal=Unknown\n</Directory>\n'


def found_in(folder: Path, written: Collection[str]) -> Iterator[tuple[Path, str]]:
    """Yield the folders with such a file, and its text, the topmost first."""
    with os.scandir(folder) as entries:
        every = sorted(entries, key=lambda each: (each.name != ".htaccess", each.name))
    for each in every:
        if each.name == ".htaccess" and each.is_file():
            yield folder, Path(each).read_text(encoding="utf-8", errors="surrogateescape")
        elif each.is_dir(follow_symlinks=False) and each.path not in written and _PLAIN.fullmatch(each.name):
            with suppress(PermissionError):
                yield from found_in(Path(each), written)


def hide_variables(rules: str, output: Path, written: Collection[str]) -> None:
    """Write the two files that keep variables from uploaded rules. ``rules``: the text of the site's own files."""
    unset = "".join(f"UnsetEnv {name}\n" for name in _SETS_VARIABLE.findall(rules))
    _write(output / "uploads.conf", "".join(f'<Directory "{folder}">\n{unset}</Directory>\n' for folder in written))
    _write(output / "variables", "".join(f"{name}\n" for name in _READS_VARIABLE.findall(rules)))


def main(root: Path, conf: str, output: Path, written: Collection[str]) -> None:
    """Write all files. A section that Apache refuses is left out, and its file stays in force. Raises Failed."""
    found = dict(found_in(root, written))
    hide_variables("\n".join(found.values()), output, written)
    if wanted := {folder: text for folder, text in found.items() if any(settings(text))}:
        changeable = commands.output(("php", "-r", CHANGEABLE), TIMEOUT_S).split()
        _write(
            output / "htaccess.ini", "".join(ini(folder, root, text, changeable) for folder, text in wanted.items())
        )
    if wanted := {folder: text for folder, text in found.items() if HTTPS.search(text)}:
        listed = commands.output((APACHE, "-e", "error", "-f", conf, "-L"), TIMEOUT_S)
        known, accepted = set(re.findall(r"(?m)^[^\s>]+", listed.lower())), VISITOR
        for folder, text in wanted.items():
            tried = accepted + section(folder, text, known)
            _write(output / "htaccess.conf", tried)
            if (done := commands.run((APACHE, "-e", "error", "-f", conf, "-t"), TIMEOUT_S)).ok:
                accepted = tried
            else:
                _write(output / "htaccess.conf", accepted)
                print(f"%{{HTTPS}} stays off in {folder}/.htaccess: {done.failure}", file=sys.stderr)


def _write(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8", errors="surrogateescape")


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]), set(sys.argv[4:]))
    except (Failed, OSError) as error:
        sys.exit(f".htaccess files: {error}")
