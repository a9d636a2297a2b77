# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What all members share, kept by Patroni in the dcs: postgres-tool dynamic_config FACTS VERB …

configure FILES  the shared configuration is exactly FILES together; a pause set by an operator stays
restart FILE     no parameter waits for a restart; FILE has those that may
"""

import json
import os
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from .facts import Facts, read_facts
from .patroni_api import Api, LateError, is_running, is_up, reasons, wait_until

# What the dcs has besides: an operator's pause, and the configuration before this one, which Patroni passes over.
PAUSE, FORMER = "pause", "former"
# And whom a standby site follows: `site.py` keeps that. Without it Patroni would promote.
STANDBY = "standby_cluster"
# For so long all of `configure` may take.
CONFIGURED_S = 170.0
# For so long this program waits for a member that gets all of its data. Its caller then does, and says how far it is.
PATIENCE_S = 20.0
# For so long a repository of backups may be silent.
SILENT_S = 60.0
# Every member reads a change within one loop of 1 s.
READ_S = 3
# What `bootstrap.py` says of the data.
WAITS, RESTORED = "waits_for_backups", "restored_to"
Config = dict[str, Any]


def merged(one: Config, other: Config) -> Config:
    """Return two configurations as one; where both have a value, the other's."""
    both = {key: merged(one[key], other[key]) for key in one.keys() & other.keys() if isinstance(one[key], dict)}
    return one | other | both


def read(paths: Iterable[str]) -> Config:
    """Return the configuration that files are together."""
    wanted: Config = {}
    for path in paths:
        wanted = merged(wanted, json.loads(Path(path).read_text()))
    return wanted


def without(config: Config, *keys: str) -> Config:
    """Return a configuration without some of its keys."""
    return {key: each for key, each in config.items() if key not in keys}


def configure(facts: Facts, api: Api, *paths: str) -> None:
    """Have the dcs keep what files say, and wait until this member lives by it.

    Needs the dcs only: no member may be able to start before the configuration is right.
    """
    wanted, begun = read(paths), time.time()
    until = time.monotonic() + CONFIGURED_S

    def wait(what: str, condition: Callable[[], bool]) -> None:
        wait_until(what, lambda: condition() or put_off(facts, api, begun), until - time.monotonic())

    try:
        # On the first apply the cluster is only just being made: there is no configuration to change until it is.
        wait("the dcs takes the configuration", lambda: is_taken(api, wanted))
        wait("PostgreSQL runs here and the cluster has a leader", lambda: is_up(api))
    except LateError as error:
        sys.exit(f"{error}: {last_words(facts, begun)}")
    if moment := bootstrap_note(facts, RESTORED):
        print(f"the database comes from its backups: it has all that was written until {moment}, and nothing later")
        Path(facts.bootstrap_note).unlink()
    # Only then is it known which parameters need a restart.
    time.sleep(READ_S)


def put_off(facts: Facts, api: Api, begun: float) -> bool:
    """Have the caller come back when all data are there, which may take hours; False when that is not the reason."""
    waited_s, why = time.time() - begun, bootstrap_note(facts, WAITS)
    if why and waited_s > SILENT_S:
        sys.exit(f"the database has no data yet: {why}")
    if waited_s > PATIENCE_S and not why:
        states = [each["state"] for each in api.try_to_ask("/cluster").get("members", [])]
        own = api.try_to_ask("/patroni").get("state")
        if own == "creating replica" or "running custom bootstrap script" in states:
            print("the rest is done when all data are there")
            sys.exit(os.EX_TEMPFAIL)
    return False


def bootstrap_note(facts: Facts, key: str) -> str:
    """Return what `bootstrap.py` says on this member, "" when it says nothing of that."""
    path = Path(facts.bootstrap_note)
    return str(read([str(path)]).get(key, "")) if path.exists() else ""


def is_taken(api: Api, wanted: Config) -> bool:
    """Set the configuration; no while Patroni's API is not open yet, or the dcs does not take it (50x)."""
    try:
        current = api.ask("/config")
        if wanted != without(current, PAUSE, STANDBY, FORMER):
            # Only what a server runs with is worth going back to.
            former = without(current, PAUSE, STANDBY, FORMER) if is_in_use(api) else current.get(FORMER)
            api.ask("/config", "PUT", with_pause(wanted, current) | ({FORMER: former} if former else {}))
    except OSError as error:
        if isinstance(error, urllib.error.HTTPError) and error.code < 500:
            raise
        return False
    return True


def with_pause(config: Config, current: Config) -> Config:
    """Return a configuration with an operator's pause and a standby site's source, if there are any."""
    return config | {key: current[key] for key in (PAUSE, STANDBY) if key in current}


def is_in_use(api: Api) -> bool:
    """Tell whether the server runs with what the dcs has."""
    return is_running(api) and is_current(api)


def is_current(api: Api) -> bool:
    """Tell whether no parameter waits for a restart."""
    return not api.ask("/patroni").get("pending_restart")


def restart(facts: Facts, api: Api, path: str) -> None:
    """Restart PostgreSQL here. When it does not come up, all members get back what they had before."""
    begun = time.time()
    try:
        restart_in_order(api)
    except (LateError, OSError):
        why = last_words(facts, begun)
        if is_running(api) or not why:
            # Late, and no fault of the parameters.
            raise
        former = put_back(api)
        if not former:
            sys.exit(f"PostgreSQL does not come up after its restart: {why}")
        print(f"{why}; the former configuration is back")
        wait_until(
            f"PostgreSQL runs here again, with the former configuration; before: {why}", lambda: is_up(api), 60
        )
        wrong = ", ".join(changed(read([path]), former)) or "its new parameters"
        sys.exit(f"PostgreSQL does not start with {wrong}; all members have the former ones again: {why}")


def changed(wanted: Config, former: Config) -> list[str]:
    """Return the parameters that are others than before."""
    old = former["postgresql"]["parameters"]
    return [f"{name} = {each}" for name, each in wanted["postgresql"]["parameters"].items() if old.get(name) != each]


def restart_in_order(api: Api) -> None:
    """Restart this member, after its leader where that has to come first. Raises LateError and OSError."""
    restart_one(api)
    if not is_current(api):
        # A replica cannot have less of a resource (max_connections, …) than its leader: when a value went down,
        # the leader has to restart first.
        leader = leader_api(api)
        if leader and not is_current(leader):
            restart_one(leader)
            wait_until("the leader's change has arrived here", lambda: is_up(api), 30)
            time.sleep(2)
        restart_one(api)
    wait_until("no parameter waits for a restart", lambda: is_up(api) and is_current(api), 30)


def restart_one(api: Api) -> None:
    """Restart a member if it has to, and wait until it runs. Raises LateError and OSError."""
    try:
        api.ask("/restart", "POST", {"restart_pending": True}, timeout=90)
    except urllib.error.HTTPError as error:
        # A long recovery is no failure.
        if "still starting" not in (text := said(error)):
            raise LateError(text) from None
    wait_until(f"{api.url} runs again", lambda: is_up(api), 60)


def leader_api(api: Api) -> Api | None:
    """Return how the leader is asked, when it is another member."""
    for each in api.ask("/cluster")["members"]:
        url = each["api_url"].removesuffix("/patroni")
        if each["role"] == "leader" and url != api.url:
            return Api(url, api.tls)
    return None


def put_back(api: Api) -> Config | None:
    """Give all members the configuration from before the last change, and return it; None when there was none."""
    current = api.ask("/config")
    former: Config | None = current.get(FORMER)
    if former:
        api.ask("/config", "PUT", with_pause(former, current))
    return former


def last_words(facts: Facts, since: float) -> str:
    """Return why PostgreSQL did not start since then, as it said itself."""
    argv = ["journalctl", "--quiet", "--no-pager", "--output=cat", f"--unit={facts.unit}", f"--since=@{since:.0f}"]
    return reasons(subprocess.run(argv, capture_output=True, text=True, timeout=20).stdout)


def said(error: Exception) -> str:
    """Return a failure in words."""
    if isinstance(error, urllib.error.HTTPError):
        return f"{error.url}: {error.code} {error.read().decode(errors='replace').strip()}"
    return str(error) if isinstance(error, LateError) else f"{type(error).__name__}: {error}"


def main(path: str, verb: str, *files: str) -> None:
    """Do what the words ask for."""
    facts = read_facts(path)
    api = Api(facts.url, facts.tls)
    if verb == "configure":
        configure(facts, api, *files)
    elif verb == "restart":
        restart(facts, api, *files)
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (OSError, ValueError, KeyError, LateError) as error:
        sys.exit(said(error))
