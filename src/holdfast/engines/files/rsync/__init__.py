"""rsync: mirrors the shared folder of the site in charge to the standby site."""

from holdfast.core.contract.component import Component, Membership
from holdfast.engines.files.rsync.build import build, declare, forget_sites, place
from holdfast.engines.files.rsync.probes import probes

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
