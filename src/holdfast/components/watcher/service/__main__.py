"""holdfast-watch SETTINGS [restore]: the service; with ``restore`` only a written-down fence is put into force."""

import os
import signal
import sys
import threading
from pathlib import Path
from types import FrameType

from holdfast.host import peers, records

from .crashes import guard_process
from .dcs import Dcs, follow, reload_certificates, tls
from .fencing import load_rules, removal
from .hangs import guard_greetings, guard_logins
from .heartbeats import Heartbeats, beat, question, question_database
from .local import Local
from .local_dcs import TABLE as LOCAL_DCS
from .local_dcs import keep_dcs_leader_away, keep_manager_local
from .self_fencing import TABLE as SELF_FENCE
from .self_fencing import SelfFencing, watch_self_fencing
from .settings import Settings
from .watcher import Watcher


def main(path: str, verb: str = "run") -> None:
    """Start the threads and work until told to stop."""
    settings = records.read(Settings, Path(path))
    contexts = {use: tls(files) for use, files in settings.tls.items()}
    heartbeats = Heartbeats(settings)
    dcs = Dcs(settings, contexts["store"])
    local = Local(settings, contexts, lambda text: print(text, flush=True))
    self_fencing = SelfFencing(settings, heartbeats, local, local.say)
    watcher = Watcher(settings, dcs, heartbeats, local, self_fencing)
    watcher.restore()
    # What an earlier service may have left.
    load_rules(removal(SELF_FENCE) + removal(LOCAL_DCS))
    if verb == "restore":
        return

    def leave(_number: int, _frame: FrameType | None) -> None:
        watcher.leaving = True
        watcher.changed.set()

    def renew(_number: int, _frame: FrameType | None) -> None:
        for use, files in settings.tls.items():
            reload_certificates(contexts[use], files)
        print("certificates reloaded", flush=True)

    signal.signal(signal.SIGTERM, leave)
    signal.signal(signal.SIGHUP, renew)
    threading.excepthook = give_up
    for work, *arguments in (
        (beat, heartbeats),
        (question, heartbeats),
        (question_database, heartbeats, settings, contexts["database"]),
        (follow, dcs, watcher.changed),
        (guard_process, local),
        (guard_greetings, local),
        (guard_logins, local),
        (keep_dcs_leader_away, local),
        (keep_manager_local, local),
        (watch_self_fencing, self_fencing),
    ):
        peers.background(work, *arguments)
    watcher.report()
    watcher.run()


def give_up(said: threading.ExceptHookArgs) -> None:
    """End the service when one of its threads fails: half of it would mislead the others."""
    print(f"{said.thread.name if said.thread else 'a thread'} failed: {said.exc_value!r}", flush=True)
    os._exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
