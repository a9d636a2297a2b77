"""holdfast-watch SETTINGS [restore]: run the service that speeds up database failover.

With ``restore``, only load the saved fence (the firewall rules against an old leader), and exit.
"""

import os
import signal
import sys
import threading
from pathlib import Path
from types import FrameType

from holdfast.host import peers, records

from .client_block import TABLE as SELF_FENCE_TABLE
from .crashes import watch_for_crashes
from .dcs import Dcs, create_tls_context, reload_certificates, watch_changes
from .fencing import load_rules, removal_rules
from .hangs import watch_greetings, watch_logins
from .heartbeats import Heartbeats, check_silent_databases, check_silent_peers, exchange_heartbeats
from .local import LocalDatabase
from .local_dcs import TABLE as LOCAL_DCS_TABLE
from .local_dcs import keep_dcs_leader_away, keep_manager_local
from .self_fencing import SelfFencing, watch_self_fencing
from .settings import WatcherSettings
from .watcher import Watcher


def main(settings_file: str, subcommand: str = "run") -> None:
    """Start the threads and run the main loop until SIGTERM."""
    settings = records.read(WatcherSettings, Path(settings_file))
    tls_contexts = {peer: create_tls_context(files) for peer, files in settings.tls.items()}
    heartbeats = Heartbeats(settings)
    dcs = Dcs(settings, tls_contexts["store"])
    database = LocalDatabase(settings, tls_contexts, lambda text: print(text, flush=True))
    self_fencing = SelfFencing(settings, heartbeats, database, database.log)
    watcher = Watcher(dcs, heartbeats, database, self_fencing)
    watcher.restore_fence()
    # Remove rules that an earlier process may have left.
    load_rules(removal_rules(SELF_FENCE_TABLE) + removal_rules(LOCAL_DCS_TABLE))
    if subcommand == "restore":
        return

    def on_sigterm(_signal_number: int, _frame: FrameType | None) -> None:
        watcher.is_stopping = True
        watcher.wake_event.set()

    def on_sighup(_signal_number: int, _frame: FrameType | None) -> None:
        for peer, files in settings.tls.items():
            reload_certificates(tls_contexts[peer], files)
        print("certificates reloaded", flush=True)

    signal.signal(signal.SIGTERM, on_sigterm)
    signal.signal(signal.SIGHUP, on_sighup)
    threading.excepthook = exit_on_thread_failure
    peers.run_in_background(exchange_heartbeats, heartbeats)
    peers.run_in_background(check_silent_peers, heartbeats)
    peers.run_in_background(check_silent_databases, heartbeats, settings, tls_contexts["database"])
    peers.run_in_background(watch_changes, dcs, watcher.wake_event)
    for task in (watch_for_crashes, watch_greetings, watch_logins, keep_dcs_leader_away, keep_manager_local):
        peers.run_in_background(task, database)
    peers.run_in_background(watch_self_fencing, self_fencing)
    watcher.report()
    watcher.run()


def exit_on_thread_failure(failure: threading.ExceptHookArgs) -> None:
    """Exit when a thread fails, because a partly working service would mislead its peers."""
    print(f"{failure.thread.name if failure.thread else 'a thread'} failed: {failure.exc_value!r}", flush=True)
    os._exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
