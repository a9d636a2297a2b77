"""The judges of the lab's power cuts: each must find what it is there for, or sixty cuts would show nothing."""

import base64
from collections import Counter
from dataclasses import replace

import pytest

from holdfast.state.sealing import seal
from scripts.soak.receipts import Receipt, Rewind, describe_order_errors
from tests.support.lab.disks import EMPTY, NEEDED, Disk, torn_files
from tests.support.lab.power_cuts import COMMANDS, cases

KEY, SOURCE = "ABCD", {"till.py": "1", "page": "2"}
SEALED = seal(KEY, "current", b"state")
WHOLE = Disk(
    ledger={"/etc/a": "old"},
    digests={"/etc/a": "old"} | dict.fromkeys(NEEDED, "some"),
    dangling=(),
    unreadable={},
    releases={"/opt/r": SOURCE},
    sealed={"current": base64.b64encode(SEALED).decode()},
)


def test_a_third_of_the_cuts_is_of_all_servers_and_the_first_fifteen_have_every_kind() -> None:
    every = list(cases(1))
    assert Counter(each.command for each in every if each.everyone) == dict.fromkeys(COMMANDS, 4)
    assert len({each.name for each in every}) == 60
    assert len({(each.command, each.everyone) for each in every[:15]}) == 10
    assert len({(each.command, each.till) for each in every[:15]}) == 10
    assert len({(each.everyone, each.till, each.whole) for each in every if each.command == "restore"}) == 8


@pytest.mark.parametrize("content", ["old", "new"])
def test_a_file_that_is_being_replaced_may_be_the_old_or_the_new_one(content: str) -> None:
    now = replace(WHOLE, ledger={"/etc/a": "new"}, digests={**WHOLE.digests, "/etc/a": content})
    assert list(torn_files(now, WHOLE, [SOURCE], KEY)) == []


@pytest.mark.parametrize(
    ("now", "words"),
    [
        (replace(WHOLE, digests={**WHOLE.digests, "/etc/a": "half"}), "/etc/a is neither"),
        (replace(WHOLE, digests=dict.fromkeys(NEEDED, "some")), "/etc/a is neither"),
        (replace(WHOLE, digests={"/etc/a": "old"}), "ledger.json is gone"),
        (replace(WHOLE, digests={**WHOLE.digests, "/note": EMPTY}), "/note is empty"),
        (replace(WHOLE, releases={"/opt/r": SOURCE | {"page": EMPTY}}), "page (empty)"),
        (replace(WHOLE, releases={"/opt/r": {"till.py": "1"}}), "page (missing)"),
        (replace(WHOLE, sealed={"current": base64.b64encode(SEALED[:-1]).decode()}), "cannot be unsealed"),
        (replace(WHOLE, sealed={"current": ""}), "cannot be unsealed"),
    ],
)
def test_a_torn_file_is_found(now: Disk, words: str) -> None:
    assert words in "\n".join(torn_files(now, WHOLE, [SOURCE], KEY))


def test_a_restore_takes_back_exactly_the_orders_between_its_moment_and_itself() -> None:
    rewind = Rewind(to_s=10, mistake_s=12)
    orders = (
        Receipt("before", 8, 9, "0"),
        Receipt("at", 9.9, 10.1, "0"),
        Receipt("after", 11, 11.1, "0"),
        Receipt("mistaken", 13, 14, "1"),
        Receipt("restored", 30, 31, "0"),
    )
    right = {"old", "before", "restored"}
    for either in (set(), {"at"}):
        assert describe_order_errors(right | either, ["old"], orders, rewind) == ""
    for name in right:
        assert describe_order_errors(right - {name}, ["old"], orders, rewind) == f"lost: 1 × {name}"
    for name in ("after", "mistaken"):
        assert describe_order_errors(right | {name}, ["old"], orders, rewind) == f"not taken back: 1 × {name}"
    assert describe_order_errors(right, ["old"], orders, None) == "lost: 3 × after, at, mistaken"
