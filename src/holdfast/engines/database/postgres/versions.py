"""The versions of PostgreSQL and Patroni in each release of Debian."""

from holdfast.common.debian import Debian

# Each major version needs two data files in this folder: the list of its parameters (see `parameters.py`) and
# the list of its extensions (see `extensions.py`).
VERSIONS = {Debian.TRIXIE: 17, Debian.FORKY: 18}
PATRONI_VERSIONS = {Debian.TRIXIE: (4, 0), Debian.FORKY: (4, 1)}
