"""The names and ports of a Galera layer. Names that programs on servers also need are in `service/layer_names.py`.

Several layers can share a host. The *first layer* uses the names and ports of Debian's package; every other layer
gets its own.
"""

from typing import NamedTuple

from holdfast.common.debian import Debian
from holdfast.config.first_layers import distinguishing_name, port_slot
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.programs import LIBRARY
from holdfast.engines.database.mariadb.service.layer_names import GaleraNames

# The names of the first layer.
STANDARD = GaleraNames()
# The ports of all other layers begin here.
FIRST_PORT = 30000
# An account and database that always exist, for clients that are not applications in the cluster file.
ACCOUNT = "holdfast_drill"
# The account with which the other site replicates. Its database holds the heartbeat (see `service/standby.py`).
REPLICATION_ACCOUNT = "holdfast_site"
# The data directory that Debian's package creates. The first layer uses /var/lib/mysql on every release.
PACKAGE_DATA = {Debian.TRIXIE: STANDARD.data, Debian.FORKY: "/var/lib/mariadb"}
PAM_TOOL_FOLDER = "/usr/lib/mysql/plugin/auth_pam_tool_dir"
# The cluster's GTID domain. A member's unreplicated changes use another domain.
DOMAIN = 1
# The script that apt runs before an update. Debian's package reads the version of the data from `debian-*.flag` files
# in the data directory. An attacker could forge them to block the update, so the script removes all false ones.
FLAGS_SCRIPT = f"{LIBRARY}/galera-flags"


class GaleraPorts(NamedTuple):
    """The ports for clients, replication, incremental and full state transfers, and the status service."""

    sql: int = 3306
    group: int = 4567
    ist: int = 4568
    sst: int = 4444
    status: int = 9200


def ports_of(spec: Spec, layer: Layer) -> GaleraPorts:
    """Return the ports of a layer."""
    if not distinguishing_name(spec, layer):
        return GaleraPorts()
    count = len(GaleraPorts._fields)
    first_port = FIRST_PORT + count * port_slot(layer)
    return GaleraPorts(*range(first_port, first_port + count))


def names_of(spec: Spec, layer: Layer) -> GaleraNames:
    """Return the user, unit and path names of a layer."""
    return GaleraNames(distinguishing_name(spec, layer))


def own_names(context: Context) -> GaleraNames:
    """Return the names of the layer that a member belongs to."""
    return names_of(context.spec, context.layer)


def replaced_database_name(database: str) -> str:
    """Return the name of the database that receives the old tables when a dump replaces them."""
    return f"{database}-replaced"


def import_database_name(database: str) -> str:
    """Return the name of the database that dumps are loaded into.

    It cannot collide with an application's database, whose name never contains a ``-``.
    """
    return f"{database}-import"
