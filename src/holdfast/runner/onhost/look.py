"""Looking at the state of parts on a server; changes nothing."""

import hashlib
import os
import pwd
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from holdfast.host import files
from holdfast.host.certificates import paths_of
from holdfast.host.errors import Failed
from holdfast.host.ledger import read_ledger, text_digest
from holdfast.runner.onhost import manifests
from holdfast.runner.onhost.certificates import filled, look_certificates
from holdfast.runner.onhost.processes import ask
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.systemd import unit_facts
from holdfast.runner.onhost.units import foreign, loose_units, outdated
from holdfast.runner.onhost.users import group_name, lacks_group, members_of, user_name

SHOWN_BYTES = 200_000


def installed_packages() -> set[str]:
    """Return the names of the installed Debian packages."""
    text = Path("/var/lib/dpkg/status").read_text(errors="replace")
    names = set()
    for block in text.split("\n\n"):
        if "\nStatus: install ok installed" in block:
            names.add(block.split("\n", 1)[0].removeprefix("Package: "))
    return names


def answer(request: Data) -> Data:
    """Return the state of every part, files of the ledger that no part names, and the ledger itself.

    ``wanted``, when it is there: units and ports that may be taken by somebody else (`foreign`).
    ``partial``: the parts are not all of this host's, so other files are not looked at.
    """
    ledger, parts = read_ledger(), request["parts"]
    of: dict[str, list[Data]] = {}
    for part in parts:
        of.setdefault(part["kind"], []).append(part)
    # systemd and the engines are asked side by side while files are read: most of that time is waiting.
    with ThreadPoolExecutor(max_workers=8) as pool:
        units = pool.submit(look_at_systemd, of)
        steps = [(part["key"], pool.submit(look_step, part)) for part in (*of.pop("step", []), *of.pop("once", []))]
        foreign_services = pool.submit(foreign, **request["wanted"], ledger=ledger) if "wanted" in request else None
        facts: Data = {"packages": installed_packages(), "loose": told_by(of.get("package", []), loose_units(ledger))}
        facts["installing"] = ledger["installing"]
        wanted = {part["path"] for part in parts if part["kind"] in ("file", "link")}
        own = of.pop("certificate", [])
        wanted |= {str(path) for part in own for path in paths_of(part["name"])}
        certificates = look_certificates(own)
        facts["reissued"] = {part["name"] for part in own if certificates[part["key"]]}
        unnamed = () if request.get("partial") else (path for path in ledger["files"] if path not in wanted)
        extra = {path: files.digest_of(Path(path)) for path in unnamed}
        still = [part for kind, each in of.items() if kind != "unit" for part in each]
        states = certificates | {part["key"]: looked(part, facts) for part in still}
        facts |= units.result()
    states |= {part["key"]: look_unit(part, facts) for part in of.get("unit", [])}
    states |= {key: asked.result() for key, asked in steps}
    states = {key: {"state": "same"} | found for key, found in states.items()}
    return {
        "states": states,
        "extra": extra,
        "ledger": ledger,
        "foreign": foreign_services.result() if foreign_services else [],
    }


def looked(part: Data, facts: Data) -> Data:
    """Return the state of a part; one that lies behind a link of a stranger differs, and acting will refuse it."""
    try:
        found: Data = LOOKS[part["kind"]](part, facts)
    except Failed as refusal:
        return {"state": "differs", "why": str(refusal)}
    return found


def look_at_systemd(of: dict[str, list[Data]]) -> Data:
    """Return what systemd says of all units, and which are outdated. It is asked once: each unit takes it a while."""
    names = [part["name"] for part in of.get("unit", [])]
    found, running = (
        unit_facts(names, "Id,ActiveState,UnitFileState,LoadState,ExecMainStartTimestamp"),
        read_at_start(of),
    )
    return {"units": found, "outdated": outdated(running, {name: found[name] for name in running if name in found})}


def read_at_start(of: dict[str, list[Data]]) -> dict[str, list[str]]:
    """Return every unit that shall run, with the packages that it reads when it starts."""
    packages = of.get("package", [])
    names = [part["name"] for part in of.get("unit", []) if part["running"]]
    return {name: [part["name"] for part in packages if part["unit"] == name] for name in names}


def look_package(part: Data, facts: Data) -> Data:
    """Installed or not; one of the application's may have services of its own that would start."""
    if part["name"] not in facts["packages"]:
        needless = part.get("physical_only") and ask(["systemd-detect-virt", "--quiet"]).ok
        return {} if needless else {"state": "absent"}
    if part["name"] in facts["installing"]:
        return {"state": "differs", "why": "its installation was cut off"}
    loose = facts["loose"].get(part["name"], [])
    return {"state": "differs", "why": f"would start {', '.join(loose)} beside ours"} if loose else {}


def told_by(packages: list[Data], loose: dict[str, list[str]]) -> dict[str, list[str]]:
    """Return units by the package of the design that tells of them; the first one does for those that came along."""
    guests = [part["name"] for part in packages if part["masked"] and not part.get("physical_only")]
    found: dict[str, list[str]] = {}
    for package, units in loose.items() if guests else ():
        found.setdefault(package if package in guests else guests[0], []).extend(units)
    return found


def look_user(part: Data, facts: Data) -> Data:
    """There and in its groups or not."""
    try:
        user = pwd.getpwnam(part["name"])
    except KeyError:
        return {"state": "absent"}
    if lacks_group(user):
        return {"state": "differs", "why": "its own group is missing"}
    missing = [name for name in part["groups"] if part["name"] not in members_of(name)]
    return {"state": "differs", "why": f"not in group {', '.join(missing)}"} if missing else {}


def look_directory(part: Data, facts: Data) -> Data:
    """There with owner and mode or not."""
    found = files.status(Path(part["path"]))
    return look_owner(part, found) if found and stat.S_ISDIR(found.st_mode) else {"state": "absent"}


def look_owner(part: Data, found: os.stat_result) -> Data:
    """Compare owner, group and mode."""
    present = f"{user_name(found.st_uid)}:{group_name(found.st_gid)} {stat.S_IMODE(found.st_mode):04o}"
    wanted = f"{part['owner']}:{part['group']} {part['mode']:04o}"
    return {} if present == wanted else {"state": "differs", "why": f"{present}, should be {wanted}"}


def look_file(part: Data, facts: Data) -> Data:
    """Compare content, owner and mode; a text that differs comes along for the diff."""
    path = Path(part["path"])
    if not files.is_file(path):
        return {"state": "absent"}
    with files.reading(path) as file:
        status = os.fstat(file.fileno())
        present = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        data = file.read(SHOWN_BYTES + 1)
    names = part.get("certificates", [])
    if any(name.rpartition(".")[0] in facts["reissued"] for name in names):
        return {"state": "differs", "why": "its certificate is reissued", "sha256": present}
    if present == (text_digest(filled(part)) if names else part["sha256"]):
        return look_owner(part, status) | {"sha256": present}
    shown = not part["sensitive"] and len(data) <= SHOWN_BYTES
    text = {"text": data.decode(errors="replace")} if shown else {}
    return {"state": "differs", "why": "content", "sha256": present} | text


def look_archive(part: Data, facts: Data) -> Data:
    """There with the files that it came with, or not."""
    return manifests.state_of(Path(part["path"]), part["beside"])


def look_link(part: Data, facts: Data) -> Data:
    """Compare the target."""
    path = Path(part["path"])
    if not path.is_symlink():
        return {"state": "absent"}
    target = str(path.readlink())
    return {} if target == part["target"] else {"state": "differs", "why": f"points to {target}"}


def look_unit(part: Data, facts: Data) -> Data:
    """Compare enabled and running with what is wanted."""
    found = facts["units"].get(part["name"], {})
    # One that ends again and again is started again and again: its probe tells of that.
    active = found.get("ActiveState") in ("active", "activating", "deactivating", "reloading")
    enabled = found.get("UnitFileState") not in ("disabled", "masked", "", None)
    if not part["running"]:
        # Masked, not disabled: an update of its package would enable it again.
        off = found.get("UnitFileState") == "masked" or found.get("LoadState") == "not-found"
        return {} if off and not active else {"state": "differs", "why": "is running" if active else "could start"}
    if found.get("LoadState") == "not-found":
        return {"state": "absent"}
    wrong = [] if enabled else ["not enabled"]
    wrong += [] if active else [f"not running ({found.get('ActiveState')})"]
    if wrong:
        return {"state": "differs", "why": ", ".join(wrong), "active": active}
    return {"outdated": facts["outdated"][part["name"]]} if part["name"] in facts["outdated"] else {}


def look_step(part: Data) -> Data:
    """Ask the check of a step, or of what is run once for all hosts. Raises Unanswered."""
    done = ask(part["unless"])
    if done.ok:
        return {}
    return {"state": "differs", "why": (done.stdout or done.stderr).strip()[:300] or "not done yet"}


LOOKS = {
    "package": look_package,
    "user": look_user,
    "directory": look_directory,
    "file": look_file,
    "archive": look_archive,
    "link": look_link,
}
