"""The action for each kind of step. All of them may raise SoakError."""

import json
import math
import secrets
import shutil
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import holdfast
from holdfast.common.errors import Exit
from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.site_state import COMPLETE_UNTIL_PREFIX
from holdfast.host import files
from holdfast.host.waiting import holds_within, polls
from holdfast.state.copies import KEY_VARIABLE
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, Vault, make_private_folder
from holdfast.testing.lab import disk
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.processes import machine_directory
from scripts.soak import cluster_file
from scripts.soak.errors import SoakError
from scripts.soak.operator import Operator
from scripts.soak.plan import Kind
from scripts.soak.receipts import Rewind
from scripts.soak.scene import SETTLE_S, Scene
from scripts.soak.updates import PUBLISH_UPDATE_SCRIPT

# Faults last between zero and this time, which exceeds a leader's lease.
LONGEST_FAULT_S = 40.0
# A site that has taken over must make its first automatic backup within this time.
FIRST_BACKUP_TIMEOUT_S = 180.0
# Small, on every host, and updated without a reboot.
PACKAGE = "hostname"
_BALLAST_FILE = "/var/lib/soak-ballast"
_FILL_SCRIPT = (
    'fallocate --length "$(df -B1 --output=avail /var/lib | tail -1)" "$1" || true; ! cat /dev/zero >> "$1"'
)


def _expect(subject: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise SoakError(f"the command succeeded, but {subject} is {actual} and should be {expected}")


def _write_new_edition(scene: Scene) -> str:
    edition = secrets.token_hex(4)
    (scene.operator.file.parent / cluster_file.TILL_SOURCE / "edition").write_text(edition)
    return edition


def _release(scene: Scene) -> None:
    edition = _write_new_edition(scene)
    scene.command("release", "--app", scene.till, "-y", usual_s=12)
    _expect("the live edition", scene.ledger.ask(scene.till, "/edition"), [edition])


def _rollback(scene: Scene) -> None:
    before = scene.ledger.ask(scene.till, "/edition")
    _write_new_edition(scene)
    scene.operator.run("release", "--app", scene.till, "-y")
    scene.command("release", "rollback", "--app", scene.till, "-y", usual_s=12)
    _expect("the live edition", scene.ledger.ask(scene.till, "/edition"), before)


def _change_setting(scene: Scene) -> None:
    database, (before,) = scene.database, scene.ledger.ask(scene.till, "/connections")
    count = int(before) + int(scene.step.pick(("-1", "1")))
    scene.operator.edit(lambda document: cluster_file.with_connections(document, database, count))
    scene.command("apply", "-y", usual_s=25)
    _expect("max_connections", scene.ledger.ask(scene.till, "/connections"), [str(count)])


def _patch(scene: Scene) -> None:
    operator, suffix = scene.operator, f"+soak{time.time():.0f}"
    # Sync the test archive: Debian's real one would not lose power together with the server.
    operator.shell(scene.host, f"{PUBLISH_UPDATE_SCRIPT}sync --file-system .", PACKAGE, suffix, "")
    scene.command("host", "patch", PACKAGE, "-y", "--lists", str(operator.log.parent), usual_s=40)
    version = operator.shell(scene.host, "dpkg-query -W -f '${Version}' \"$1\"", PACKAGE)
    _expect(f"the end of {PACKAGE}'s version", version[-len(suffix) :], suffix)


def _rotate(scene: Scene) -> None:
    authority = scene.operator.file.parent / FOLDER / "ca.crt"
    before = authority.read_text()
    scene.command("secret", "rotate", "-y", usual_s=100)
    if before in authority.read_text():
        raise SoakError("the command succeeded, but the old CA is still trusted")


def _backup(scene: Scene) -> None:
    scene.command("backup", "run", "-y", usual_s=12)
    scene.operator.run("backup", "check")


def _restore(scene: Scene) -> None:
    ledger, till = scene.ledger, scene.till
    # The binlog has a resolution of one second.
    to_s = math.ceil(time.time())
    time.sleep(1)
    ledger.wait_until_served()
    ledger.sql(till, "DELETE FROM mistakes", "INSERT INTO mistakes VALUES (1)")
    rewind = Rewind(to_s, time.time())
    ledger.wait_until_served()
    target = datetime.fromtimestamp(to_s, UTC).isoformat()
    if scene.command("restore", "--layer", scene.database, "--to", target, "-y", usual_s=45):
        # If the first restore had completed, the second one undid the orders placed in between.
        ledger.write_off(filter(rewind.is_later, ledger.orders[till]))
    _expect("the list of mistakes", ledger.sql(till, "SELECT id FROM mistakes"), [])
    ledger.check_orders(till, rewind)


def _add_host(scene: Scene) -> None:
    operator = scene.operator
    operator.edit(lambda document: cluster_file.with_host(document, operator.spec, scene.step.number))
    operator.run("lab", "up")
    scene.command("apply", "-y", usual_s=140)


def _remove_host(scene: Scene) -> None:
    operator, lab, before = scene.operator, scene.operator.lab(), scene.operator.hosts
    operator.edit(cluster_file.without_added_hosts)
    scene.command("apply", "-y", usual_s=140)
    for host in set(before) - set(operator.hosts):
        _destroy_machine(lab, host)


def _replace_host(scene: Scene) -> None:
    operator, host = scene.operator, scene.host
    _switch_to_site_with_quorum(scene)
    _destroy_machine(operator.lab(), host)
    operator.run("lab", "up")
    key = operator.shell(host, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    # The command is rightly refused until the other hosts have failed over. Without the key it changes nothing.
    holds_within(
        lambda: "cannot be replaced now" not in operator.ask("host", "replace", host, "-y").stderr, 2 * SETTLE_S
    )
    scene.command("host", "replace", host, "-y", "--host-key", key, usual_s=45)


def _destroy_machine(lab: Lab, host: str) -> None:
    lab.power_off(host)
    shutil.rmtree(machine_directory(lab.plan.name, host))


def _switchover(scene: Scene) -> None:
    _switch_to_site_with_quorum(scene)
    before = scene.operator.leaders(scene.database)
    scene.command("switchover", "--layer", scene.database, "-y", usual_s=6)
    # A repeated command or a power cut may move the leadership back.
    if not scene.step.disturbance and scene.operator.leaders(scene.database) == before:
        raise SoakError(f"the command succeeded, but {', '.join(before)} still leads")


def _site_roles(operator: Operator) -> tuple[str, str]:
    """Return the site in charge and the standby site."""
    in_charge = operator.status()["sites"]["in_charge"]
    return in_charge, next(site.name for site in operator.spec.sites if site.name != in_charge)


def _wait_for_backups(scene: Scene, since_s: float) -> None:
    """Wait until the site that has taken over has automatically backed up every database to every repository."""
    spec = scene.operator.spec
    if not spec.of_kind("backup"):
        return
    databases = {layer.name for layer in spec.of_kind("database")}
    for waited_s in polls(FIRST_BACKUP_TIMEOUT_S, 3.0):
        listing = scene.operator.ask("backup", "list", "-o", "json").stdout
        if not (missing := find_missing_backups(listing, databases, since_s)):
            scene.notes.append(f"waited {waited_s:.0f} s for the first backup")
            return
    raise SoakError(f"{FIRST_BACKUP_TIMEOUT_S:.0f} s after the switch there is no new backup of {', '.join(missing)}")


def find_missing_backups(listing: str, databases: set[str], since_s: float) -> list[str]:
    """Return the databases and repositories without a backup since ``since_s``, from the JSON of ``backup list``."""
    entries = [entry for entry in json.loads(listing or "{}").get("backups", ()) if entry["database"] in databases]
    return sorted(databases - {entry["database"] for entry in entries}) + [
        f"{entry['database']} on {entry['place']}"
        for entry in entries
        if all(datetime.fromisoformat(backup["ended"]).timestamp() < since_s for backup in entry["backups"])
    ]


def _switch_to_site_with_quorum(scene: Scene) -> None:
    """Switch sites if the site in charge has fewer than three hosts, and therefore none to spare."""
    operator = scene.operator
    if operator.spec.sites:
        in_charge, standby = _site_roles(operator)
        if len(operator.spec.at(in_charge).hosts) < 3:
            scene.notes.append(f"after a switch to {standby}")
            started_s = time.time()
            operator.run("site", "switch", standby, "-y")
            operator.complaints()
            _wait_for_backups(scene, started_s)


def _switch_site(scene: Scene) -> None:
    (_, standby), started_s = _site_roles(scene.operator), time.time()
    scene.command("site", "switch", standby, "-y", usual_s=8)
    _expect("the site in charge", _site_roles(scene.operator)[0], standby)
    _wait_for_backups(scene, started_s)


def _lose_site(scene: Scene) -> None:
    operator, ledger, spec = scene.operator, scene.ledger, scene.operator.spec
    lost_site, standby = _site_roles(operator)
    hosts = [host.name for host in spec.at(lost_site).hosts]
    operator.lab().power_off(*hosts)
    power_off_s, facts = time.time(), [member["facts"] for member in operator.status()["members"]]
    streams = [(layer, ledger.orders[till]) for till, layer in cluster_file.till_databases(spec).items()]
    streams += [(layer.name, uploads) for layer in spec.of_kind("files") for uploads in ledger.uploads.values()]
    for layer, receipts in streams:
        # All data must survive up to the time that the command reports.
        until_s = max(float(member_facts.get(COMPLETE_UNTIL_PREFIX + layer, 0)) for member_facts in facts)
        if not until_s:
            raise SoakError(f"the cluster was healthy, but {standby} reports no complete copy of {layer}")
        scene.notes.append(f"the last {power_off_s - until_s:.0f} s of {layer} may be lost")
        ledger.write_off(
            receipt for receipt in receipts if receipt.acknowledged_s >= until_s and receipt.sent_s < power_off_s
        )
    replace(scene, lost=frozenset(hosts)).command("site", "switch", standby, "--lost", lost_site, "-y", usual_s=15)
    ledger.wait_until_served()
    operator.lab().power_on(*hosts)
    _wait_for_backups(scene, power_off_s)


def _cycle_staging(scene: Scene) -> None:
    scene.command("staging", "create", "--app", scene.till, "-y", usual_s=40)
    scene.operator.run("staging", "remove", "--app", scene.till, "-y")


def _join(scene: Scene) -> None:
    """Continue as a new computer that has only the files, the SSH key and the recovery key."""
    file = scene.operator.file
    key, state_folder = Vault.beside(file).recovery_key, file.parent / FOLDER
    old_folder = scene.operator.log.parent / f"before-step-{scene.step.number}"
    files.move(state_folder, old_folder)
    make_private_folder(state_folder)
    shutil.copytree((old_folder / LAB_KEY_FILE).parent, (state_folder / LAB_KEY_FILE).parent)
    scene.command("join", usual_s=3, env={KEY_VARIABLE: key})


def _upgrade(scene: Scene) -> None:
    """Simulate a new version by changing the host library, so that every program on the servers is replaced."""
    package = scene.operator.newer / holdfast.__name__
    shutil.copytree(
        Path(holdfast.__file__).parent, package, ignore=shutil.ignore_patterns("demo-files"), dirs_exist_ok=True
    )
    with (package / "host/errors.py").open("a") as module:
        module.write(f"EDITION = {secrets.token_hex(4)!r}\n")
    if scene.operator.ask("plan", "--exit-code").returncode == Exit.OK:
        raise SoakError("a newer Holdfast plans no change")
    scene.command("apply", "-y", usual_s=30)


def _fill_disk(scene: Scene) -> None:
    if not disk.has_image(machine_directory(scene.operator.lab().plan.name, scene.host)):
        raise SoakError(
            f"{scene.host} has no disk of its own, so this computer's would fill up: choose steps with --only"
        )
    try:
        scene.operator.shell(scene.host, _FILL_SCRIPT, _BALLAST_FILE)
        _hold_fault(scene)
    finally:
        scene.operator.shell(scene.host, 'rm -f "$1"', _BALLAST_FILE)


def _cut_power(scene: Scene) -> None:
    scene.operator.lab().power_off(scene.host)
    _hold_fault(scene)
    scene.operator.lab().power_on(scene.host)


def _hold_fault(scene: Scene) -> None:
    duration_s = LONGEST_FAULT_S * scene.step.share
    scene.notes.append(f"on {scene.host} for {duration_s:.0f} s")
    time.sleep(duration_s)
    # The short faults end in the middle of a failover.
    if scene.step.share > 0.5 and _is_redundant(scene.operator.spec, scene.host):
        scene.ledger.wait_until_served(uploads=False)
        scene.notes.append("orders went on")


def _is_redundant(spec: Spec, host: str) -> bool:
    site = spec.at(spec.host(host).site)
    min_hosts = {"edge": 2, "app": 2, "database": 3}
    return all(len(layer.hosts) >= count for kind, count in min_hosts.items() for layer in site.of_kind(kind))


STEP_ACTIONS: Mapping[Kind, Callable[[Scene], None]] = {
    Kind.RELEASE: _release,
    Kind.ROLLBACK: _rollback,
    Kind.SETTING: _change_setting,
    Kind.PATCH: _patch,
    Kind.ROTATE: _rotate,
    Kind.BACKUP: _backup,
    Kind.RESTORE: _restore,
    Kind.ADD_HOST: _add_host,
    Kind.REMOVE_HOST: _remove_host,
    Kind.REPLACE_HOST: _replace_host,
    Kind.SWITCHOVER: _switchover,
    Kind.SITE_SWITCH: _switch_site,
    Kind.SITE_LOSS: _lose_site,
    Kind.STAGING: _cycle_staging,
    Kind.JOIN: _join,
    Kind.UPGRADE: _upgrade,
    Kind.FULL_DISK: _fill_disk,
    Kind.POWER_CUT: _cut_power,
}
