"""The ``secret rotate`` command: replace a cluster's passwords, keys and certificate authorities."""

from typing import Annotated

import typer

from holdfast.cli.common import FileOption, TimeoutOption
from holdfast.cli.terminal import YesOption
from holdfast.runner import gate
from holdfast.workflows.clusters import CLUSTER_FILE
from holdfast.workflows.rotate import rotate_secrets


def secret_rotate(
    keep_recovery_key: Annotated[
        bool, typer.Option("--keep-recovery-key", help="Keep the recovery key. Never use this after a theft.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
) -> None:
    """Replace the generated passwords, all certificates, their CAs and the recovery key while the cluster serves.

    Every host must answer. After an interruption, run it again from any computer. It names the secrets that it cannot
    replace. If a laptop was stolen, first remove its key from ssh.operators and apply.
    """
    rotate_secrets(file, keep_recovery_key, yes, timeout_s)
