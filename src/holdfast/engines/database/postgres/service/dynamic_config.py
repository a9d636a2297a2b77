"""Change Patroni's dynamic configuration, which all members share through the distributed configuration store (dcs).

Usage: postgres-tool dynamic_config FACTS VERB …, with one of these verbs:

configure FILES  merges FILES and stores the result in the dcs; a pause that an operator has set is kept
restart FILE     restarts PostgreSQL if a changed parameter requires it; FILE has the parameters that need a restart
relax            lets commits go on without a replica
"""

import json
import os
import sys
import time
import urllib.error
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from holdfast.host import commands, records
from holdfast.host.counters import MARGIN_TEXT
from holdfast.host.errors import HostError
from holdfast.host.waiting import wait_until

from .facts import MemberFacts, read_facts
from .patroni_api import PatroniApi, describe_error, is_running, is_up, list_members
from .pausing import TRANSACTION_WAIT_S, poolers_paused
from .postmaster import extract_fatal_errors

# The configuration in the dcs has three keys that do not come from FILES:
# - PAUSE_KEY is set when an operator pauses failover.
# - ROLLBACK_KEY holds the previous configuration for a rollback. Patroni ignores it.
# - STANDBY_KEY names the server that a standby site follows (see `site.py`). Removing it promotes that site.
PAUSE_KEY, ROLLBACK_KEY, STANDBY_KEY = "pause", "former", "standby_cluster"
# Another key that Patroni ignores: the number of margins by which the sequences must still be advanced
# (`margins.py`). While it is set, the routers send no client to the leader (`sitecustomize.py`).
MARGINS_DUE_KEY = "margins_due"
# While this is set, a commit waits for a replica even if there is none.
STRICT_KEY = "synchronous_mode_strict"
RUNTIME_KEYS = (PAUSE_KEY, STANDBY_KEY, MARGINS_DUE_KEY)
# The timeout for all waits in `configure` together.
CONFIGURE_TIMEOUT_S = 170.0
# If a member is still being cloned or restored after this time, this program exits with EX_TEMPFAIL. `apply` then
# waits for the member, and shows its progress.
DEFER_AFTER_S = 20.0
# How long a backup repository may be unreachable during a bootstrap.
REPOSITORY_TIMEOUT_S = 60.0
# How long to wait for all members to read a change. Patroni's loop runs once a second.
PROPAGATION_DELAY_S = 3
POLL_S = 0.25
# The keys of the state file that `bootstrap.py` writes.
WAIT_REASON_KEY, RESTORED_TO_KEY = "waits_for_backups", "restored_to"
Config = dict[str, Any]


def merge_configs(base: Config, override: Config) -> Config:
    """Merge two configurations recursively; ``override`` wins where both have a value."""
    merged_sections = {
        key: merge_configs(base[key], override[key])
        for key in base.keys() & override.keys()
        if isinstance(base[key], dict)
    }
    return base | override | merged_sections


def read_config_files(paths: Iterable[str]) -> Config:
    """Read JSON configuration files and merge them in order."""
    config: Config = {}
    for path in paths:
        config = merge_configs(config, json.loads(Path(path).read_text()))
    return config


def omit_keys(config: Config, *keys: str) -> Config:
    """Return a configuration without some of its keys."""
    return {key: value for key, value in config.items() if key not in keys}


def configure(facts: MemberFacts, api: PatroniApi, *paths: str) -> None:
    """Store the configuration in the dcs, and wait until this member runs with it.

    The configuration is stored even if PostgreSQL is down, because the old one may be the reason why it is down.
    """
    config, started_at = read_config_files(paths), time.time()
    deadline = time.monotonic() + CONFIGURE_TIMEOUT_S

    def wait(description: str, condition: Callable[[], bool]) -> None:
        wait_until(
            description,
            lambda: condition() or defer_if_bootstrapping(facts, api, started_at),
            round(deadline - time.monotonic()),
            POLL_S,
        )

    try:
        if config.get(STRICT_KEY):
            wait("a replica to stream, so that commits can wait for one", lambda: can_require_replica(api))
        # On the first apply there is no configuration to change until the bootstrap has ended.
        wait("the dcs to accept the configuration", lambda: try_store_config(api, config))
        wait("PostgreSQL to run here, and the cluster to have a leader", lambda: is_up(api))
    except HostError as error:
        sys.exit(f"{error}: {read_start_errors(facts, started_at)}")
    if restored_to := read_bootstrap_state(facts, RESTORED_TO_KEY):
        print(f"the database comes from its backups: it has all writes until {restored_to}, and none after that")
        print(f"so that no id is given twice, each sequence has skipped {MARGIN_TEXT}")
        Path(facts.bootstrap_file).unlink()
    # Patroni reports which parameters need a restart only after it has read the change.
    time.sleep(PROPAGATION_DELAY_S)


def can_require_replica(api: PatroniApi) -> bool:
    """Return whether strict mode is on already, or can begin without blocking commits while a replica is cloned."""
    if api.try_get("/config").get(STRICT_KEY):
        return True
    return any(member["state"] == "streaming" for member in list_members(api))


def defer_if_bootstrapping(facts: MemberFacts, api: PatroniApi, started_at: float) -> bool:
    """Exit with EX_TEMPFAIL while data is cloned or restored, which may take hours; otherwise return False.

    Exits with an error if the bootstrap has waited too long for a backup repository.
    """
    waited_s, wait_reason = time.time() - started_at, read_bootstrap_state(facts, WAIT_REASON_KEY)
    if wait_reason and waited_s > REPOSITORY_TIMEOUT_S:
        sys.exit(f"the database has no data yet: {wait_reason}")
    if waited_s > DEFER_AFTER_S and not wait_reason:
        is_restoring = any(member["state"] == "running custom bootstrap script" for member in list_members(api))
        if is_restoring or api.try_get("/patroni").get("state") == "creating replica":
            print("this step continues when all data has arrived")
            sys.exit(os.EX_TEMPFAIL)
    return False


def read_bootstrap_state(facts: MemberFacts, key: str) -> str:
    """Return a value from this member's bootstrap state file; "" if there is none."""
    return records.read_or(dict[str, str], Path(facts.bootstrap_file), {}).get(key, "")


def try_store_config(api: PatroniApi, new_config: Config) -> bool:
    """Store the configuration; return False while Patroni's API is unreachable or the dcs fails (HTTP 5xx)."""
    try:
        current_config = api.request("/config")
        stored_config = omit_keys(current_config, *RUNTIME_KEYS, ROLLBACK_KEY)
        if new_config != stored_config:
            # A configuration is a safe rollback target only if the server is running with it.
            is_in_use = is_running(api) and not has_pending_restart(api)
            former_config = stored_config if is_in_use else current_config.get(ROLLBACK_KEY)
            rollback_keys = {ROLLBACK_KEY: former_config} if former_config else {}
            api.request("/config", "PUT", add_runtime_keys(new_config, current_config) | rollback_keys)
    except OSError as error:
        if isinstance(error, urllib.error.HTTPError) and error.code < 500:
            raise
        return False
    return True


def add_runtime_keys(config: Config, current_config: Config) -> Config:
    """Return ``config`` with the `RUNTIME_KEYS` copied from ``current_config``, if they are set."""
    return config | {key: current_config[key] for key in RUNTIME_KEYS if key in current_config}


def has_pending_restart(api: PatroniApi) -> bool:
    """Return whether a parameter change is waiting for a restart."""
    return bool(api.request("/patroni").get("pending_restart"))


def restart(facts: MemberFacts, api: PatroniApi, path: str) -> None:
    """Restart PostgreSQL here. If it does not come up, roll the configuration back for all members."""
    started_at = time.time()
    try:
        restart_in_order(facts, api)
    except (HostError, OSError):
        errors = read_start_errors(facts, started_at)
        if is_running(api) or not errors:
            # The server runs or has logged no fatal error, so the parameters are not the cause. It may just be slow.
            raise
        former_config = roll_back(api)
        if not former_config:
            sys.exit(f"PostgreSQL does not come up after its restart: {errors}")
        print(f"{errors}; rolled back to the previous configuration")
        wait_until(
            f"PostgreSQL to start with the previous configuration (the new one failed with: {errors})",
            lambda: is_up(api),
            timeout_s=60,
        )
        changes = ", ".join(list_changed_parameters(read_config_files([path]), former_config)) or "its new parameters"
        sys.exit(f"PostgreSQL does not start with {changes}, so the change was undone on all members: {errors}")


def list_changed_parameters(new_config: Config, former_config: Config) -> list[str]:
    """Return "name = value" for each parameter that differs from the previous configuration."""
    former_parameters = former_config["postgresql"]["parameters"]
    return [
        f"{name} = {value}"
        for name, value in new_config["postgresql"]["parameters"].items()
        if former_parameters.get(name) != value
    ]


def restart_in_order(facts: MemberFacts, api: PatroniApi) -> None:
    """Restart this member, and also the leader if the change requires that. Raises HostError, OSError."""
    restart_member(facts, api)
    if has_pending_restart(api):
        # A replica cannot run with a lower limit (such as max_connections) than its leader. So if the restart is
        # still pending, a limit was lowered, and the leader has to restart first.
        if STANDBY_KEY in api.request("/config"):
            print("this step continues when the leader at the other site has restarted")
            sys.exit(os.EX_TEMPFAIL)
        leader = find_leader_api(api)
        if leader and has_pending_restart(leader):
            restart_member(facts, leader)
            wait_until("the leader's change to arrive here", lambda: is_up(api), timeout_s=30)
            time.sleep(2)
        restart_member(facts, api)
    wait_until("the new parameters to take effect", lambda: is_up(api) and not has_pending_restart(api), timeout_s=30)


def restart_member(facts: MemberFacts, api: PatroniApi) -> None:
    """Restart a member if a restart is pending, and wait until it runs. Raises HostError, OSError."""
    status = api.try_get("/patroni")
    stops_leader = status.get("role") == "primary" and status.get("pending_restart")
    try:
        with poolers_paused(facts, TRANSACTION_WAIT_S) if stops_leader else nullcontext():
            api.request("/restart", "POST", {"restart_pending": True}, timeout=90)
    except urllib.error.HTTPError as error:
        # Patroni also answers with an error if the server is still in recovery, or no restart is pending any more.
        text = describe_error(error)
        if "still starting" not in text and "conditions are not satisfied" not in text:
            raise HostError(text) from None
    wait_until(f"{api.url} to run again", lambda: is_up(api), timeout_s=60)


def find_leader_api(api: PatroniApi) -> PatroniApi | None:
    """Return the leader's API client; None if this member is the leader or there is no leader."""
    for member in api.request("/cluster")["members"]:
        url = member["api_url"].removesuffix("/patroni")
        if member["role"] == "leader" and url != api.url:
            return PatroniApi(url, api.tls)
    return None


def roll_back(api: PatroniApi) -> Config | None:
    """Restore the previous configuration for all members and return it; None if none was saved."""
    current_config = api.request("/config")
    former_config: Config | None = current_config.get(ROLLBACK_KEY)
    if former_config:
        api.request("/config", "PUT", add_runtime_keys(former_config, current_config))
    return former_config


def read_start_errors(facts: MemberFacts, started_at: float) -> str:
    """Return the fatal errors that PostgreSQL has logged since a Unix time."""
    selection = (f"--unit={facts.unit}", f"--since=@{started_at:.0f}")
    journal = commands.run(("journalctl", "--quiet", "--no-pager", "--output=cat", *selection), 20).stdout
    return extract_fatal_errors(journal)


def main(facts_path: str, verb: str, *files: str) -> None:
    """Do what ``verb`` says."""
    facts = read_facts(facts_path)
    api = PatroniApi(facts.url, facts.tls)
    if verb == "configure":
        configure(facts, api, *files)
    elif verb == "restart":
        restart(facts, api, *files)
    elif verb == "relax":
        api.request("/config", "PATCH", {STRICT_KEY: False})
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (OSError, ValueError, KeyError, HostError) as error:
        sys.exit(describe_error(error))
