"""A worker that notes when it is alive. All machines of a lab have one clock."""

import os
import time
from pathlib import Path

with Path("/var/lib/app/beats.log").open("a", buffering=1) as beats:
    while True:
        beats.write(f"{os.getpid()} {time.time()}\n")
        time.sleep(0.1)
