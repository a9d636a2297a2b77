"""Query this host's server or sentinel as the user ``probe``."""

import os
from collections.abc import Sequence

from holdfast.host.collectors import Data, read_json, run_command


def collect(settings_file: str, port: int, query: Sequence[str]) -> Data:
    """Return the result of valkey-cli. The password goes into its environment, to stay out of the process list."""
    if not (settings := read_json(settings_file)):
        return {"exit_code": 1, "stderr": "it has not been set up yet"}
    local_address, tls_dir = settings["own"], settings["tls"]
    argv = ["valkey-cli", "-h", local_address, "-p", str(port), "--tls", "--cacert", f"{tls_dir}/ca.crt"]
    argv += ["--cert", f"{tls_dir}/host.crt", "--key", f"{tls_dir}/host.key", "--user", "probe", "--no-auth-warning"]
    return run_command([*argv, *query], env=os.environ | {"REDISCLI_AUTH": settings["passwords"]["probe"]})
