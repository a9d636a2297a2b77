"""The ``apply`` command: change the servers so that they match the cluster file."""

import asyncio
import json
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import (
    FileOption,
    SkipPreflightOption,
    TakeOverOption,
    TimeoutOption,
    WithoutOption,
    YesOption,
)
from holdfast.core.apply import gate
from holdfast.core.apply.steps import apply_plan
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.plan.plan import Plan, parse_saved_plan


def apply(
    saved: Annotated[Path | None, typer.Argument(help="A plan saved by plan --out; applied without asking.")] = None,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    without: WithoutOption = None,
    take_over: TakeOverOption = False,
    skip_preflight: SkipPreflightOption = False,
) -> None:
    """Change the servers so that they match the cluster file.

    The changes are made in stages. Each stage must be healthy before the next begins. A second run changes nothing.
    """
    cluster = open_cluster(file, timeout_s, without)
    plan = _read_plan(saved) if saved else asyncio.run(cluster.plan())
    is_saved = saved is not None
    # A saved plan was already reviewed, so its file diffs are hidden (False) instead of abbreviated (None).
    diffs = False if is_saved else None
    apply_plan(cluster, plan, yes=yes or is_saved, diffs=diffs, take_over=take_over, skip_preflight=skip_preflight)


def _read_plan(path: Path) -> Plan:
    try:
        return parse_saved_plan(json.loads(path.read_text()))
    except OSError as error:
        raise RunError(f"{path} cannot be read: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise RunError(f"{path} is not a saved plan ({error})") from error
