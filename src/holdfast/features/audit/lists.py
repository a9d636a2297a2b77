"""Vulnerability lists, downloaded by this computer or read from a folder. The last valid copies are kept."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import TypeVar

from holdfast.clients.http import HttpClient
from holdfast.common.debian import STABLE, Debian
from holdfast.features.audit.tracker import Vulnerability, read_exploited, read_vulnerabilities
from holdfast.host import files
from holdfast.ssh.connection import NotSentError, UnansweredError
from holdfast.state.vault import FOLDER, make_private_folder

# The file name of CISA's list of vulnerabilities that are known to be exploited. The other list, from Debian's
# security tracker, is stored under the codename of the Debian release, such as "trixie".
EXPLOITED_FILE = "known_exploited_vulnerabilities.json"
CONNECT_TIMEOUT_S, FETCH_TIMEOUT_S = 5.0, 60.0
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class VulnerabilityLists:
    """Vulnerabilities by source package, and the names of those that are known to be exploited.

    ``dates`` has the modification time of each list that could be read, and ``errors`` the error of each list that
    could not be downloaded or read. Both are keyed by file name. ``tracker_file`` is the name of Debian's list.
    """

    vulnerabilities: Mapping[str, tuple[Vulnerability, ...]] = field(default_factory=dict)
    exploited_names: frozenset[str] = frozenset()
    dates: Mapping[str, datetime] = field(default_factory=dict)
    errors: Mapping[str, str] = field(default_factory=dict)
    tracker_file: str = STABLE.codename


def list_sources(debian: Debian) -> dict[str, tuple[str, str, Callable[[bytes], object]]]:
    """Return (base URL, URL path, parser) for each list, keyed by the list's file name."""
    tracker_path = f"/tracker/debsecan/release/1/{debian.codename}"
    return {
        debian.codename: ("https://security-tracker.debian.org", tracker_path, read_vulnerabilities),
        EXPLOITED_FILE: ("https://www.cisa.gov", f"/sites/default/files/feeds/{EXPLOITED_FILE}", read_exploited),
    }


def read_lists(folder: Path, debian: Debian, fetch_errors: Mapping[str, str]) -> VulnerabilityLists:
    """Parse the lists in a folder. ``fetch_errors`` has the errors of failed downloads, by file name."""
    dates, errors = {}, dict(fetch_errors)

    def read_list(name: str, parse: Callable[[bytes], T]) -> T | None:
        path = folder / name
        try:
            parsed = parse(path.read_bytes())
            dates[name] = datetime.fromtimestamp(path.stat().st_mtime, UTC)
            return parsed
        except FileNotFoundError:
            errors.setdefault(name, f"{path} does not exist")
        except (OSError, ValueError) as error:
            errors[name] = f"{path}: {error}"
        return None

    vulnerabilities = read_list(debian.codename, read_vulnerabilities) or {}
    exploited_names = read_list(EXPLOITED_FILE, read_exploited) or frozenset()
    return VulnerabilityLists(vulnerabilities, exploited_names, dates, errors, debian.codename)


async def download_lists(folder: Path, debian: Debian) -> dict[str, str]:
    """Download all lists into a folder and return the errors by file name. A failed download keeps the old file."""
    errors = {}
    for name, (base_url, path, parse) in list_sources(debian).items():
        client = HttpClient(base_url, connect_timeout_s=CONNECT_TIMEOUT_S)
        try:
            response = await client.ask("GET", path, timeout_s=FETCH_TIMEOUT_S)
            if response.status != HTTPStatus.OK:
                raise ValueError(f"status {response.status}")
            # Parse first: a proxy's error page must not replace a valid list.
            parse(response.body)
        except (NotSentError, UnansweredError, ValueError) as error:
            errors[name] = f"{base_url}: {error}"
            continue
        finally:
            await client.close()
        files.replace(folder.resolve() / name, response.body)
    return errors


async def load_newest_lists(cluster_file: Path, debian: Debian, offline_folder: Path | None) -> VulnerabilityLists:
    """Return the lists in ``offline_folder`` if it is given. Otherwise, download the lists and return them.

    Downloads are kept in the state folder beside ``cluster_file``. If a download fails, the previous copy is used.
    """
    if offline_folder:
        return read_lists(offline_folder, debian, {})
    folder = cluster_file.resolve().parent / FOLDER / "lists"
    make_private_folder(folder)
    return read_lists(folder, debian, await download_lists(folder, debian))
