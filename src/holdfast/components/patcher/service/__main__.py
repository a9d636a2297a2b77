# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""patch VERB: the commands of a host that concern its updates. Requests and answers are JSON.

Operators use order, installed, holes, pending, begin and follow; timers look and schedule; systemd work and answer.
"""

import json
import os
import sys
import time
from collections.abc import Callable
from dataclasses import asdict

from holdfast.model.updates import Order, Pending, Turn

from . import apt, peers
from .host import LOG, Data, Failed, forget, load, read_facts, run, save
from .pending import pending
from .turn import work

UNIT = "holdfast-patch.service"


def begin(order: Order) -> None:
    """Have systemd carry out an order. Raises Failed."""
    _refuse_at_work()
    # The unit of the last order may be just ending, and would not be started again.
    run("systemctl", "stop", UNIT)
    LOG.write_text("")
    forget("result")
    save("order", {"order": asdict(order), "given_s": time.time()})
    run("systemctl", "start", UNIT)


def _refuse_at_work() -> None:
    if load("order"):
        raise Failed("it is being patched already; holdfast patch follows that to its end")


def follow(heard: int) -> None:
    """Print the lines of the log after the first ``heard``, and at last the result."""
    # Somebody may have stopped it. Without an order this does nothing.
    run("systemctl", "start", "--no-block", UNIT, check=False)
    while True:
        over = not load("order")
        for line in LOG.read_text(errors="replace").split("\n")[heard:-1]:
            heard += 1
            _print({"text": line})
        if over:
            _print(load("result"))
            return
        if run("systemctl", "is-failed", UNIT, check=False).strip() == "failed":
            _print({"failure": "its patch program has crashed", "remedy": f"See journalctl -u {UNIT} there"})
            return
        # By this an operator who is gone is noticed.
        _print({})
        time.sleep(1)


def _pending(request: Data) -> Pending:
    _refuse_at_work()
    if request["back"]:
        return Pending(last=Turn.of(load("turn")))
    os.nice(10)
    return pending(request["names"], request["all"])


def _print(data: Data) -> None:
    print(json.dumps(data), flush=True)


def main(verb: str = "", heard: str = "0") -> None:
    """Do what a verb says. Raises Failed."""
    os.environ.update(apt.ENVIRONMENT)
    verbs: dict[str, Callable[[], object]] = {
        "order": lambda: _print(load("order")),
        "installed": lambda: _print({"packages": apt.installed(), "kernel": os.uname().release}),
        "holes": lambda: save("holes", json.load(sys.stdin)),
        "pending": lambda: _print(asdict(_pending(json.load(sys.stdin)))),
        "begin": lambda: begin(Order(**json.load(sys.stdin))),
        "follow": lambda: follow(int(heard)),
        "look": lambda: _pending({"names": (), "all": False, "back": False}),
        "schedule": _schedule,
        "work": lambda: work(read_facts(), Order(**load("order")["order"])),
        "answer": lambda: peers.serve(read_facts()),
    }
    if verb not in verbs:
        raise Failed(__doc__)
    verbs[verb]()


def _schedule() -> None:
    if Turn.of(load("turn")).unfinished:
        raise Failed("the last turn of this host is unfinished, and waits for an operator")
    begin(Order(time.strftime("%Y-%m-%d", time.gmtime()), scheduled=True))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Failed as error:
        sys.exit(str(error))
