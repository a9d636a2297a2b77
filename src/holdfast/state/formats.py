"""The formats of stored data: their numbers, and all that converts an earlier format to the current one.

Data without a number was written before version 2.0, and its format is detected from its content. Only a newer format
is refused. Migrations are pure and run when the data is read, so the old data stays until an ordinary, atomic write
replaces it. ``tests/data/formats`` has a sample of every format.

Three readers of old data need files or keys, and so are elsewhere: `sealing.py` opens files that were sealed without
their names, `lab_state.py` recognizes a removed lab's secrets, and the backup program on the servers reads the
database backups that `has_mixed_backups` reports.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from holdfast import __version__
from holdfast.common.errors import KnownError
from holdfast.config.options.storage import BackupOptions, repositories
from holdfast.config.sources.release_records import release_file
from holdfast.config.spec import Layer, Spec

# Raise a number when the previous release would misread the data, and add the migration to this module.
STATE_FORMAT = SEALED_FORMAT = LEDGER_FORMAT = 2
# The format of a host that was set up before version 1.1, until an apply has stopped that version's services.
EARLY_LEDGER_FORMAT = 1

# The vault holds the number of the whole state folder, so that number and secrets change in one write.
FORMAT_KEY = "vault/format"
_MIXED_BACKUPS_KEY = "vault/mixed-backups"
# Version 1.1 refuses a vault without this value.
_SEPARATE_CAS_KEY = "pki/apart"
# A release record has this key if the application was first deployed by a version of Holdfast after 1.0.
AFTER_1_0_KEY = "after_1_0"
# A release record has this key if none of the application's releases was made by a version that ignored .gitignore.
AFTER_1_1_KEY = "after_1_1"
# A release record has this key if the application was first deployed by a version that refuses open installers.
AFTER_2_0_KEY = "after_2_0"

# The keys of a layout of version 0.2.0, and the values that the later keys had then.
_FIRST_LAYOUT_KEYS = {"hosts", "layers", "members", "copies", "archives", "unsettled"}
_LAYOUT_KEYS_OF_1_0: Mapping[str, object] = {
    "wireguard": False,
    "transfers": [],
    "site_number": 1,
    "standby": "",
    "standby_archives": {},
    "removed_site": "",
    "outdated": [],
    "standby_number": 0,
    "last_folder": 0,
}
_LAYOUT_KEYS_OF_1_1: Mapping[str, object] = {"survivor": "", "debian": 13}

# Before version 1.0, the key of an answer could carry its unit. This has the current question and the unit for each.
_ANSWER_UNITS = {
    "visits": ("traffic", "visits"),
    "orders": ("traffic", "orders"),
    "requests": ("traffic", "requests"),
    "data_gb": ("data", "GB"),
    "growth_gb": ("data_growth", "GB"),
    "sites": ("second_place", ""),
}
# The other questions of version 0.1.0. Its "outage" was the sum of a year.
_FIRST_QUESTIONS = {"business", "peak", "outage", "loss", "servers", "page_ms"}
# Answers that a version before 1.0 offered, in today's words.
_FORMER_ANSWERS = {
    ("second_place", "1"): "backups",
    ("second_place", "2"): "standby",
    ("software", "a debian package"): "other",
    ("software", "another program"): "other",
    ("software", "a vendor's package"): "other",
    ("hosting", "google"): "Google Cloud",
}


class NewerFormatError(KnownError):
    """A newer version of Holdfast has written the data, or changed the host."""


def refuse_newer_format(what: object, number: object, known_number: int) -> None:
    """Raise NewerFormatError unless this version reads the format ``number``; None stands for unnumbered data."""
    if number is not None and str(number) not in map(str, range(1, known_number + 1)):
        raise NewerFormatError(
            f"{what} has format {number!s:.20}, and Holdfast {__version__} reads formats up to {known_number}: "
            "install the newer Holdfast that wrote it. Nothing was changed"
        )


def refuse_newer_host(host: str, ledger: Mapping[str, Any]) -> None:
    """Raise NewerFormatError if a host's ledger shows that a newer version of Holdfast has changed the host.

    An older version would reinstall its own older programs, and remove files and services that it does not know.
    """
    applied_by = ledger.get("version", "")
    if _parse_version(applied_by) > _parse_version(__version__):
        raise NewerFormatError(
            f"{host} was last changed by Holdfast {applied_by}, and this is Holdfast {__version__}: "
            f"install {applied_by} or newer. Nothing was changed"
        )
    refuse_newer_format(f"the ledger of {host}", ledger.get("format"), LEDGER_FORMAT)


def needs_pause(ledger: Mapping[str, Any]) -> bool:
    """Return whether a host's services are too old to run beside those of this version."""
    if "format" in ledger:
        return bool(ledger["format"] == EARLY_LEDGER_FORMAT)
    return bool(ledger["units"]) and _parse_version(ledger.get("version", "")) < (1, 1)


def was_applied_before(ledger: Mapping[str, Any], version: tuple[int, int]) -> bool:
    """Return whether a host's last complete apply was made by a Holdfast older than ``version``."""
    return bool(ledger["design"]) and _parse_version(ledger.get("design_version", "")) < version


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])


def migrate_vault(vault: Mapping[str, str]) -> dict[str, str]:
    """Return a vault's values in the current format. Call this before adding the secrets of a design."""
    marks = {FORMAT_KEY: str(STATE_FORMAT), _SEPARATE_CAS_KEY: "yes"}
    return {**vault, **marks, **({_MIXED_BACKUPS_KEY: "yes"} if has_mixed_backups(vault) else {})}


def has_mixed_backups(vault: Mapping[str, str]) -> bool:
    """Return whether a version before 1.0 has stored MariaDB's backups in the repository of files."""
    has_one_key = FORMAT_KEY not in vault and "backup/files" in vault and "backup/databases" not in vault
    return _MIXED_BACKUPS_KEY in vault or (has_one_key and any(name.startswith("galera/") for name in vault))


def detect_first_layer(layers: Iterable[Layer], vault: Mapping[str, str], applied_members: Collection[str]) -> str:
    """Return the first of an engine's layers, for a vault from before version 1.1; "" if none was set up.

    ``applied_members`` are the names of the members that the last apply has set up. A layer with secrets under its
    own name has used another engine before, and so is not the first.
    """
    for layer in layers:
        has_own_secrets = any(name.startswith(f"{layer.kind}-{layer.name}/") for name in vault)
        if layer.name in applied_members and not has_own_secrets:
            return layer.name
    return ""


def migrate_layout(layout: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON data of a layout with the keys that were added after it was written."""
    if layout.keys() == _FIRST_LAYOUT_KEYS:
        # Version 0.2.0 mixed up the archives of two sites. The next apply records them.
        has_sites = any(host.get("site") for host in layout["hosts"])
        layout = {**_LAYOUT_KEYS_OF_1_0, **layout, **({"archives": {}} if has_sites else {})}
    return {**_LAYOUT_KEYS_OF_1_1, **layout}


def find_forgotten_backup_hosts(spec: Spec) -> tuple[str, ...]:
    """Return the hosts that a version before 0.2.0 chose for backups, if this version would choose others.

    That version wrote no layout, which would keep the backups in place.
    """
    for layer in spec.of_kind("backup"):
        if layer.hosts and not BackupOptions.of(layer).to and f"layers.{layer.name}" not in spec.implied:
            former_hosts = spec.choose_pair(layer.hosts)
            if set(former_hosts) != {repository.host for repository in repositories(spec, layer)}:
                return former_hosts
    return ()


def with_release_records(spec: Spec, read_state: Callable[[str], Mapping[str, Any]]) -> Spec:
    """Return the spec with the defaults of Holdfast 1.0 for each layer that was first deployed by 1.0 or earlier.

    Its ``settled_apps`` are those of 2.0 or earlier. A package has no record, and is settled by its first apply.
    ``read_state`` returns the values of a file in ``.holdfast``, or {} if there is no such file.
    """
    records = {name: read_state(release_file(Path(), name).name) for name in spec.sources}
    old_layers = {
        name: replace(spec.layers[name], options=spec.layers[name].options.with_defaults_of_1_0())
        for name, record in records.items()
        if record and AFTER_1_0_KEY not in record
    }
    applied_layers = (read_state("layout.json") or read_state("former-layout.json")).get("layers", ())
    settled_apps = (
        *(name for name, record in records.items() if record and AFTER_2_0_KEY not in record),
        *(layer.name for layer in spec.of_kind("app") if layer.name not in records and layer.name in applied_layers),
    )
    return replace(spec, layers=MappingProxyType({**spec.layers, **old_layers}), settled_apps=settled_apps)


def migrate_answer(key: str, text: str, all_keys: Collection[str]) -> tuple[str, str]:
    """Return the current question and text of an answer in a file that has ``all_keys``."""
    question, unit = _ANSWER_UNITS.get(key, (key, ""))
    other_keys = set(all_keys) - _ANSWER_UNITS.keys()
    if key == "outage" and len(other_keys) < len(all_keys) and other_keys <= _FIRST_QUESTIONS:
        question, unit = "downtime", "s"
    if unit and (amount := re.fullmatch(r"([\d.,]+k?)( (?:an?|per) .*)?", text)):
        text = f"{amount[1]} {unit}{amount[2] or {'visits': ' a day', 'growth_gb': ' a year'}.get(key, '')}"
    # Version 0.2.0 asked for the busiest day. It always saved "business", and later versions always save "trust".
    if (
        key == "peak"
        and "business" in all_keys
        and "trust" not in all_keys
        and re.fullmatch(r"[\d.,]+ (orders|visits)", text)
    ):
        text += " a day"
    if (key, text) == ("servers", "0"):
        text = "any"
    return question, _FORMER_ANSWERS.get((question, text.lower()), text)
