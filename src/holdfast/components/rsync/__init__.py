"""rsync: mirrors the shared folder of the site in charge to the standby site."""

from holdfast.components.rsync.build import build, declare, forget_sites, place
from holdfast.components.rsync.probes import probes
from holdfast.model.contract import Component, Membership

component = Component(
    name="rsync",
    purpose="copies uploaded files to the standby site",
    beside_kind="files",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(forget_sites=forget_sites),
)
