"""Try whether this engine's keys can destroy the off-site backups: protection SETTINGS RESULTS"""

import sys

from holdfast.host.protection import try_due_canaries

if __name__ == "__main__":
    try_due_canaries(*sys.argv[1:])
