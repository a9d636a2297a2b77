"""The files of a PHP site that refer to its database, and are stale after a restore: sessions and cached pages."""

import shlex

from holdfast.core.contract.context import Context
from holdfast.engines.app.php import purge_cache_command
from holdfast.engines.app.spec import AppOptions, app_data_dir, app_name


def delete_stale_files(context: Context) -> tuple[str, ...]:
    """Return the command that deletes these files on one host; () for an application that is not a PHP site."""
    layer = context.layer
    if not AppOptions.of(layer).php:
        return ()
    script = f"find {app_data_dir(layer)} -maxdepth 1 -type f -name 'sess_*' -delete"
    if purge_argv := purge_cache_command(layer):
        # The purge fails if the site has never created the folder.
        script = f"{shlex.join(purge_argv)}; {script}"
    return ("runuser", "-u", app_name(layer), "--", "sh", "-c", f"cd /; {script}")
