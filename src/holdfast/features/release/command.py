"""The ``release`` commands: deploy an application, or roll it back."""

from holdfast.cli.options import AppOption, FileOption, TimeoutOption, WithoutOption, YesOption
from holdfast.core.apply import gate
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.release.steps import release_source, roll_back_release


def release(
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Deploy the application's source directory. Each host must be healthy before the next one is changed.

    If the new release fails or does not become healthy, the previous release is restored automatically.
    """
    release_source(file, app, yes, timeout_s)


def release_rollback(
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Roll back to the previous release."""
    roll_back_release(file, app, yes, timeout_s, without)
