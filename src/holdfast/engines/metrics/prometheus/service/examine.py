"""examine ARGUMENTS: print this host's examination. ARGUMENTS are those of `examine_host`, as JSON."""

import json
import sys

from holdfast.core.status.causes import examine_host

if __name__ == "__main__":
    print(json.dumps(examine_host(**json.loads(sys.argv[1]))))
