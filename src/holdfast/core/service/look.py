"""Compare the desired state of a server (the *design*) with its actual state. Read-only.

A *part* is one item of the design, such as a package, file or unit. The *ledger* is the server's record of what
Holdfast has installed.
"""

import hashlib
import os
import pwd
import shutil
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from holdfast.core.service import manifests
from holdfast.core.service.certificates import fill_server_values, inspect_certificates
from holdfast.core.service.processes import ask
from holdfast.core.service.program import inspect_program
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import LookRequest
from holdfast.core.service.systemd import read_unit_properties
from holdfast.core.service.units import find_autostart_units, find_foreign_services, find_outdated_units
from holdfast.core.service.users import group_name, lacks_group, members_of, user_name
from holdfast.core.service.variables import describe_variable_changes
from holdfast.host import files
from holdfast.host.certificates import certificate_paths
from holdfast.host.comments import settings_digest
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger, read_ledger, text_digest

MAX_DIFF_BYTES = 200_000


def installed_packages() -> set[str]:
    """Return the names of the installed Debian packages."""
    text = Path("/var/lib/dpkg/status").read_text(errors="replace")
    names = set()
    for block in text.split("\n\n"):
        if "\nStatus: install ok installed" in block:
            names.add(block.split("\n", 1)[0].removeprefix("Package: "))
    return names


def answer(request: LookRequest) -> Data:
    """Return the state of every part, the obsolete files, the foreign services, and the ledger.

    A file is obsolete if the ledger lists it and no part names it. If the request is ``partial``, it has only some of
    this host's parts, so no file counts as obsolete.

    ``claims``, if the request has it, lists the units and ports that the design needs. A foreign service is one that
    uses any of them and is not managed by Holdfast.
    """
    ledger, parts = read_ledger(), request["parts"]
    parts_by_kind: dict[str, list[Data]] = {}
    for part in parts:
        parts_by_kind.setdefault(part["kind"], []).append(part)
    # Query systemd and the engines in parallel while files are read: those queries mostly wait.
    with ThreadPoolExecutor(max_workers=8) as pool:
        units = pool.submit(inspect_systemd, parts_by_kind)
        steps = [
            (part["key"], pool.submit(inspect_step, part))
            for part in (*parts_by_kind.pop("step", []), *parts_by_kind.pop("once", []))
        ]
        foreign_services = (
            pool.submit(find_foreign_services, **request["claims"], ledger=ledger) if "claims" in request else None
        )
        facts: Data = {
            "packages": installed_packages(),
            "autostart_units": group_autostart_units(parts_by_kind.get("package", []), find_autostart_units(ledger)),
        }
        facts |= {"installing": ledger["installing"], "ledger": ledger}
        design_paths = {part["path"] for part in parts if part["kind"] in ("file", "link", "program")}
        certificate_parts = parts_by_kind.pop("certificate", [])
        design_paths |= {str(path) for part in certificate_parts for path in certificate_paths(part["name"])}
        certificates = inspect_certificates(certificate_parts)
        facts["reissued_certificates"] = {part["name"] for part in certificate_parts if certificates[part["key"]]}
        obsolete_paths = (
            () if request.get("partial") else (path for path in ledger["files"] if path not in design_paths)
        )
        obsolete_files = {path: files.digest_of(Path(path)) for path in obsolete_paths}
        remaining_parts = [part for kind, group in parts_by_kind.items() if kind != "unit" for part in group]
        states = certificates | {part["key"]: inspect_part(part, facts) for part in remaining_parts}
        facts |= units.result()
    states |= {part["key"]: inspect_unit(part, facts) for part in parts_by_kind.get("unit", [])}
    states |= {key: future.result() for key, future in steps}
    states = {key: {"state": "same"} | state for key, state in states.items()}
    return {
        "states": states,
        "obsolete_files": obsolete_files,
        "ledger": ledger,
        "foreign_services": foreign_services.result() if foreign_services else [],
    }


def inspect_part(part: Data, facts: Data) -> Data:
    """Return the state of a part, as found by the function that `INSPECTORS_BY_KIND` lists for its kind.

    Each of those functions leaves out the key ``state`` if the part is up to date. ``facts`` holds the data that
    all parts share, such as the installed packages.

    A path that leads through a symbolic link which root does not own counts as differing. `act.py` will refuse to
    change that path.
    """
    try:
        state: Data = INSPECTORS_BY_KIND[part["kind"]](part, facts)
    except HostError as error:
        return {"state": "differs", "reason": str(error)}
    return state


def inspect_systemd(parts_by_kind: dict[str, list[Data]]) -> Data:
    """Return the units' properties and the outdated units. All units share one query, because each query is slow."""
    names = [part["name"] for part in parts_by_kind.get("unit", [])]
    units = read_unit_properties(names, "Id,ActiveState,UnitFileState,LoadState,ExecMainStartTimestamp")
    running = packages_by_running_unit(parts_by_kind)
    return {
        "units": units,
        "outdated": find_outdated_units(running, {name: units[name] for name in running if name in units}),
    }


def packages_by_running_unit(parts_by_kind: dict[str, list[Data]]) -> dict[str, list[str]]:
    """Map every unit that should run to the packages whose files it reads when it starts."""
    packages = parts_by_kind.get("package", [])
    names = [part["name"] for part in parts_by_kind.get("unit", []) if part["running"]]
    return {name: [part["name"] for part in packages if part["unit"] == name] for name in names}


def inspect_package(part: Data, facts: Data) -> Data:
    """Check that a package is installed. If it is marked ``masked``, also check that its services cannot start."""
    if part["name"] not in facts["packages"]:
        is_unneeded = part.get("physical_only") and ask(["systemd-detect-virt", "--quiet"]).ok
        return {} if is_unneeded else {"state": "absent"}
    if part["name"] in facts["installing"]:
        return {"state": "differs", "reason": "its installation was interrupted"}
    autostart_units = facts["autostart_units"].get(part["name"], [])
    if autostart_units:
        return {"state": "differs", "reason": f"would start {', '.join(autostart_units)} beside Holdfast's units"}
    return {}


def group_autostart_units(packages: list[Data], autostart_units: dict[str, list[str]]) -> dict[str, list[str]]:
    """Map each package in the design to those of its units that would start automatically.

    Only packages that are marked ``masked`` are considered. A unit may belong to a package that was installed only as
    a dependency, and is not in the design. Such a unit is reported under the first masked package.
    """
    masked_packages = [part["name"] for part in packages if part["masked"] and not part.get("physical_only")]
    by_package: dict[str, list[str]] = {}
    if not masked_packages:
        return by_package
    for package, units in autostart_units.items():
        by_package.setdefault(package if package in masked_packages else masked_packages[0], []).extend(units)
    return by_package


def inspect_user(part: Data, facts: Data) -> Data:
    """Check that a user exists and is in its groups."""
    try:
        user = pwd.getpwnam(part["name"])
    except KeyError:
        return {"state": "absent"}
    if lacks_group(user):
        return {"state": "differs", "reason": "its own group is missing"}
    missing = [name for name in part["groups"] if part["name"] not in members_of(name)]
    return {"state": "differs", "reason": f"not in group {', '.join(missing)}"} if missing else {}


def inspect_directory(part: Data, facts: Data) -> Data:
    """Check that a directory exists with the right owner and mode."""
    status = files.stat_path(Path(part["path"]))
    return inspect_ownership(part, status) if status and stat.S_ISDIR(status.st_mode) else {"state": "absent"}


def inspect_ownership(part: Data, status: os.stat_result) -> Data:
    """Compare owner, group and mode."""
    actual = f"{user_name(status.st_uid)}:{group_name(status.st_gid)} {stat.S_IMODE(status.st_mode):04o}"
    expected = f"{part['owner']}:{part['group']} {part['mode']:04o}"
    return {} if actual == expected else {"state": "differs", "reason": f"{actual}, should be {expected}"}


def inspect_file(part: Data, facts: Data) -> Data:
    """Compare a file's content, owner and mode with the part.

    If the content differs, the result includes it for the plan's diff, unless the file is sensitive or large. For an
    environment file, ``variables`` names the variables that differ.
    """
    path = Path(part["path"])
    if not files.is_file(path):
        return {"state": "absent"}
    with files.open_for_reading(path) as file:
        status = os.fstat(file.fileno())
        actual_digest = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        data = file.read(MAX_DIFF_BYTES + 1)
    placeholders = part.get("certificates", [])
    if any(name.rpartition(".")[0] in facts["reissued_certificates"] for name in placeholders):
        return {"state": "differs", "reason": "its certificate is reissued", "sha256": actual_digest}
    expected_digest = text_digest(fill_server_values(part)) if placeholders else part["sha256"]
    if actual_digest == expected_digest:
        return inspect_ownership(part, status) | {"sha256": actual_digest}
    can_show = not part["sensitive"] and len(data) <= MAX_DIFF_BYTES
    text = {"text": data.decode(errors="replace")} if can_show else {}
    reason = "comments" if differs_only_in_comments(part, facts["ledger"]) else "content"
    variables = describe_variable_changes(data.decode(errors="replace"), part.get("variables", {}))
    return {"state": "differs", "reason": reason, "sha256": actual_digest, "variables": variables} | text


def differs_only_in_comments(part: Data, ledger: Ledger) -> bool:
    """Return whether a file is as Holdfast last wrote it, and differs from the part in nothing but comment lines.

    A file that somebody has edited never qualifies, because nobody knows which of its versions the unit has read.
    """
    path = Path(part["path"])
    if "settings_sha256" not in part or not files.is_file(path):
        return False
    with files.open_for_reading(path) as file:
        status = os.fstat(file.fileno())
        text = file.read(MAX_DIFF_BYTES).decode(errors="replace")
    written_sha256 = ledger["files"][part["path"]]["sha256"] if part["path"] in ledger["files"] else ""
    if text_digest(text) != written_sha256 or written_sha256 == part["sha256"] or inspect_ownership(part, status):
        return False
    return bool(settings_digest(text) == part["settings_sha256"])


def inspect_archive(part: Data, facts: Data) -> Data:
    """Check that an archive is unpacked and still has its original files."""
    return manifests.state_of(Path(part["path"]), dependencies_dir=part["beside"])


def inspect_link(part: Data, facts: Data) -> Data:
    """Check that a symbolic link exists and has the right target."""
    path = Path(part["path"])
    if not path.is_symlink():
        return {"state": "absent"}
    target = str(path.readlink())
    return {} if target == part["target"] else {"state": "differs", "reason": f"points to {target}"}


def inspect_unit(part: Data, facts: Data) -> Data:
    """Check that a unit is enabled and running, or masked and stopped, as the part demands."""
    properties = facts["units"].get(part["name"], {})
    # A unit in a restart loop counts as active here; its probe reports the problem.
    is_active = properties.get("ActiveState") in ("active", "activating", "deactivating", "reloading")
    is_enabled = properties.get("UnitFileState") not in ("disabled", "masked", "", None)
    if not part["running"]:
        # The unit must be masked. If it were only disabled, an update of its package would enable it again.
        is_masked_or_absent = (
            properties.get("UnitFileState") == "masked" or properties.get("LoadState") == "not-found"
        )
        if is_active:
            return {"state": "differs", "reason": "is running"}
        return {} if is_masked_or_absent else {"state": "differs", "reason": "is not masked, so it could start"}
    if properties.get("LoadState") == "not-found":
        return {"state": "absent"}
    problems = [] if is_enabled else ["not enabled"]
    problems += [] if is_active else [f"not running ({properties.get('ActiveState')})"]
    if problems:
        return {"state": "differs", "reason": ", ".join(problems), "active": is_active}
    return {"outdated": facts["outdated"][part["name"]]} if part["name"] in facts["outdated"] else {}


def inspect_step(part: Data) -> Data:
    """Run a step's ``unless`` command, which succeeds if the step is already done. Raises NoAnswerError."""
    result = ask(part["unless"])
    if result.ok:
        return {}
    # The ``unless`` command does not exist until the first apply installs it.
    is_missing = not shutil.which(part["unless"][0], os.F_OK)
    reason = "not run yet" if is_missing else (result.stdout or result.stderr).strip()[:300]
    return {"state": "differs", "reason": reason or "not done yet"}


INSPECTORS_BY_KIND = {
    "package": inspect_package,
    "user": inspect_user,
    "directory": inspect_directory,
    "file": inspect_file,
    "archive": inspect_archive,
    "program": inspect_program,
    "link": inspect_link,
}
