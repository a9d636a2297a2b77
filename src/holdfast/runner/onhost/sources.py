"""Whether apt could install some packages. It works in a temporary folder, so the server's own lists stay."""

import re
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from holdfast.host.commands import Result
from holdfast.model.preflight import Packages
from holdfast.runner.onhost.packages import LOCKS, held_by
from holdfast.runner.onhost.processes import run

APT_TIMEOUT_S = 120.0
# Hooks would write stamps and caches of their own.
_SETTINGS = """
#clear APT::Update;
Dir::State::Lists "{folder}/lists";
Dir::Cache "{folder}";
Dir::Cache::pkgcache "packages.bin";
Dir::Cache::srcpkgcache "";
Dir::Log "{folder}";
Debug::NoLocking "true";
APT::Cmd::Pattern-Only "true";
Acquire::Languages "none";
Acquire::Retries "1";
Acquire::IndexTargets::deb-src::Sources::DefaultEnabled "false";
Acquire::IndexTargets::deb::Packages::DefaultEnabled "{lists}";
Acquire::http::Timeout "{timeout_s}";
"""


def examine(missing: tuple[str, ...], folder: str) -> Packages:
    """Return what apt and dpkg say; ``folder``: one with room for package lists, "" if there is none."""
    found = Packages(missing, unfinished=unfinished(), locked_by=next(filter(None, map(held_by, LOCKS)), ""))
    if not folder:
        return found
    with tempfile.TemporaryDirectory(prefix="holdfast-preflight-", dir=folder) as name:
        return _ask_apt(replace(found, asked=True), Path(name))


def _ask_apt(found: Packages, folder: Path) -> Packages:
    # apt downloads as a user of its own.
    folder.chmod(0o755)
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "lists").chmod(0o755)
    # With nothing to install, the signed index of each source is enough, and a silent one is not waited for.
    lists, timeout_s = ("true", 20) if found.missing else ("false", 3)
    (folder / "apt.conf").write_text(_SETTINGS.format(folder=folder, lists=lists, timeout_s=timeout_s))

    def apt(*words: str) -> Result:
        return run(["env", "LC_ALL=C.UTF-8", "apt-get", "-q", "-c", folder / "apt.conf", *words], APT_TIMEOUT_S)

    if (update := apt("update")).timed_out:
        return replace(found, timed_out=True)
    indexes = [path.read_text(errors="replace") for path in folder.glob("lists/*Release")]
    found = replace(
        found, releases=releases(indexes), source_errors=errors(update.stderr), update_fails=not update.ok
    )
    # What dpkg has left half done would be blamed on our packages; apply finishes it first.
    if not found.missing or found.update_fails or found.unfinished or found.locked_by:
        return found
    if (install := apt("install", "--simulate", "--no-install-recommends", "--", *found.missing)).timed_out:
        return replace(found, timed_out=True)
    removed = tuple(re.findall(r"^Remv (\S+)", install.stdout, re.MULTILINE))
    return replace(found, removed=removed, install_error="" if install.ok else why_not(install))


def releases(indexes: Iterable[str]) -> tuple[str, ...]:
    """Return the code names in those Release files that are Debian's own."""
    own = (text for text in indexes if re.search(r"^Origin: Debian$", text, re.MULTILINE))
    return tuple(sorted({name for text in own for name in re.findall(r"^Codename: (\S+)", text, re.MULTILINE)}))


def errors(stderr: str) -> tuple[str, ...]:
    """Return what apt says of sources that failed, without the passwords that their addresses may hold."""
    found = re.findall(r"^(?:E: |W: (?=Failed to fetch))(?!Some index)(.*)", stderr, re.MULTILINE)
    return tuple(re.sub(r"//[^/\s]*@", "//", line)[:300] for line in found)


def why_not(install: Result) -> str:
    """Return in one line why packages cannot be installed."""
    unmet = re.findall(r"^ (\S+ : .*)", install.stdout, re.MULTILINE)
    return "; ".join((unmet or errors(install.stderr) or [install.failure])[:3])


def unfinished() -> tuple[str, ...]:
    """Return the packages that dpkg has left half done, and its journal if it has not played that back."""
    known = run(["dpkg-query", "--show", "--showformat=${Status} ${Package}\n"]).stdout
    half = re.findall(r"^\S+ \S+ (?:half-\w+|unpacked|triggers-\w+) (\S+)$", known, re.MULTILINE)
    journal = any(path.name.isdigit() for path in Path("/var/lib/dpkg/updates").glob("*"))
    return tuple(half) or (("its journal",) if journal else ())
