"""Collect the statistics, slow commands and clients of this host's cache server, for `holdfast diagnose`."""

import json
import re
import time
from collections import Counter
from functools import partial
from pathlib import Path

from holdfast.host import records
from holdfast.host.collectors import Data
from holdfast.host.errors import HostError

from .cache import Cache, CacheSettings

TIMEOUT_S, SAMPLE_INTERVAL_S = 3.5, 0.4


def collect(settings_file: str) -> Data:
    """Query the server, and return a dictionary with these keys.

    - "before", "after": two samples of INFO, taken `SAMPLE_INTERVAL_S` apart.
    - "slow": (age in seconds, duration in seconds, command name) for each entry of the slow log. The commands'
      arguments are left out, because they may contain private data.
    - "clients": the number of connections of each of the two addresses that have the most.

    If the server does not answer, the only key is "refusal", with the error message.
    """
    settings = records.read(CacheSettings, Path(settings_file))
    ask = partial(Cache(settings).ask, settings.local_address, settings.port, "operator", timeout_s=TIMEOUT_S)
    try:
        if (before := ask("INFO")).startswith("BUSY"):
            return {"refusal": before}
        time.sleep(SAMPLE_INTERVAL_S)
        after = ask("INFO")
        slow_log = json.loads(ask("SLOWLOG", "GET", "128", options=("--quoted-json",)))
        clients = Counter(re.findall(r"(?m)^id=\d+ addr=(\S+):\d+ ", ask("CLIENT", "LIST")))
    except HostError as error:
        return {"refusal": str(error)}
    slow_commands = [
        (time.time() - logged_at, duration_us / 1e6, argv[0].upper())
        for _entry_id, logged_at, duration_us, argv, *_ in slow_log
    ]
    return {"before": before, "after": after, "slow": slow_commands, "clients": dict(clients.most_common(2))}
