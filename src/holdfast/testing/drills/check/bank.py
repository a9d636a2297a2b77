"""Rules for the bank workload: transfers between accounts neither create nor destroy money."""

from collections.abc import Iterator

from holdfast.testing.drills.check.messages import format_time, make_result, unknown_result
from holdfast.testing.drills.check.values import BankHistory
from holdfast.testing.drills.record import CheckResult


def check_bank(history: BankHistory) -> tuple[CheckResult, ...]:
    """Check that every read, including the final one, shows the initial total and no negative balance."""
    snapshots = tuple(_iter_balance_snapshots(history))
    if not snapshots:
        reason = "No balance was ever read."
        return unknown_result("bank total", reason), unknown_result("bank negative", reason)
    final_read_note = "including the final read" if history.final_balances else "but the final read failed"
    return (
        make_result(
            "bank total",
            [
                f"{sum(balances)} instead of {history.total}: {source}"
                for source, balances in snapshots
                if sum(balances) != history.total
            ],
            f"The total was {history.total} in each of {len(snapshots)} reads ({final_read_note}), "
            f"after {history.transfers_ok} acknowledged transfers.",
            f"{{count}} of {len(snapshots)} reads saw a total other than {history.total}.",
        ),
        make_result(
            "bank negative",
            [f"a balance of {min(balances)}: {source}" for source, balances in snapshots if min(balances) < 0],
            f"No balance was negative in any of {len(snapshots)} reads ({final_read_note}).",
            f"{{count}} of {len(snapshots)} reads saw a negative balance.",
        ),
    )


def _iter_balance_snapshots(history: BankHistory) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield a description and the balances of each read. A read that found no accounts counts as a total of 0."""
    for read in history.reads:
        on_node = f" on {read.node}" if read.node else ""
        yield f"read by {read.session}{on_node} at {format_time(read.started_s)}", read.balances or (0,)
    if history.final_balances:
        yield "final read", history.final_balances
