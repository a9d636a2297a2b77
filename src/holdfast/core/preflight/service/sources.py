"""Check whether apt could install packages, using a temporary folder so that the server's lists stay unchanged."""

import re
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from holdfast.core.preflight.types import PackageState
from holdfast.core.service.packages import find_apt_lock_holder
from holdfast.core.service.processes import run
from holdfast.host.commands import Result

APT_TIMEOUT_S = 120.0
# APT::Update is cleared because its hooks would write their own stamps and caches.
_APT_CONF = """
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


def examine_packages(missing_packages: tuple[str, ...], folder: str) -> PackageState:
    """Return the state of apt and dpkg.

    ``folder`` must have space for temporary package lists. If it is "", apt's sources are not queried.
    """
    state = PackageState(
        missing_packages,
        unfinished=find_unfinished_packages(),
        locked_by=find_apt_lock_holder(),
    )
    if not folder:
        return state
    with tempfile.TemporaryDirectory(prefix="holdfast-preflight-", dir=folder) as temp_dir:
        return _query_apt(replace(state, queried_sources=True), Path(temp_dir))


def _query_apt(state: PackageState, folder: Path) -> PackageState:
    # apt downloads as the user _apt, who must be able to enter these folders.
    folder.chmod(0o755)
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "lists").chmod(0o755)
    # If no package is missing, the package lists are not needed. Only each source's Release file is fetched then,
    # with a short timeout.
    fetch_lists, timeout_s = ("true", 20) if state.missing else ("false", 3)
    (folder / "apt.conf").write_text(_APT_CONF.format(folder=folder, lists=fetch_lists, timeout_s=timeout_s))

    def apt(*args: str) -> Result:
        return run(["env", "LC_ALL=C.UTF-8", "apt-get", "-q", "-c", folder / "apt.conf", *args], APT_TIMEOUT_S)

    if (update := apt("update")).timed_out:
        return replace(state, timed_out=True)
    release_files = [path.read_text(errors="replace") for path in folder.glob("lists/*Release")]
    state = replace(
        state,
        releases=parse_debian_codenames(release_files),
        source_errors=parse_source_errors(update.stderr),
        update_fails=not update.ok,
    )
    # Skip the simulation if dpkg has unfinished work: the simulation would fail for that reason alone, whereas an
    # apply finishes that work before it installs anything.
    if not state.missing or state.update_fails or state.unfinished or state.locked_by:
        return state
    if (install := apt("install", "--simulate", "--no-install-recommends", "--", *state.missing)).timed_out:
        return replace(state, timed_out=True)
    removed = tuple(re.findall(r"^Remv (\S+)", install.stdout, re.MULTILINE))
    return replace(state, to_remove=removed, install_error="" if install.ok else explain_install_failure(install))


def parse_debian_codenames(release_files: Iterable[str]) -> tuple[str, ...]:
    """Return the code names from those Release files whose origin is Debian."""
    debian_releases = (text for text in release_files if re.search(r"^Origin: Debian$", text, re.MULTILINE))
    return tuple(
        sorted({name for text in debian_releases for name in re.findall(r"^Codename: (\S+)", text, re.MULTILINE)})
    )


def parse_source_errors(stderr: str) -> tuple[str, ...]:
    """Return apt's messages about failed sources, with any credentials removed from their URLs."""
    messages = re.findall(r"^(?:E: |W: (?=Failed to fetch))(?!Some index)(.*)", stderr, re.MULTILINE)
    return tuple(re.sub(r"//[^/\s]*@", "//", line)[:300] for line in messages)


def explain_install_failure(install: Result) -> str:
    """Return in one line why packages cannot be installed."""
    unmet = re.findall(r"^ (\S+ : .*)", install.stdout, re.MULTILINE)
    reasons = unmet or parse_source_errors(install.stderr) or [install.failure]
    return "; ".join(reasons[:3])


def find_unfinished_packages() -> tuple[str, ...]:
    """Return the packages that dpkg has left half installed.

    If there are none, but dpkg has yet to replay its journal, the result is ("its journal",). The caller inserts the
    result into the message "dpkg has not finished …".
    """
    statuses = run(["dpkg-query", "--show", "--showformat=${Status} ${Package}\n"]).stdout
    half_installed = re.findall(r"^\S+ \S+ (?:half-\w+|unpacked|triggers-\w+) (\S+)$", statuses, re.MULTILINE)
    has_journal = any(path.name.isdigit() for path in Path("/var/lib/dpkg/updates").glob("*"))
    if has_journal and not half_installed:
        return ("its journal",)
    return tuple(half_installed)
