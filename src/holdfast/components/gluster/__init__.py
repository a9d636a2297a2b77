"""GlusterFS: a folder that is the same on all hosts of an application, kept by three of them."""

from holdfast.components.gluster.build import build, data, declare, place
from holdfast.components.gluster.faults import faults
from holdfast.components.gluster.notes import notes
from holdfast.components.gluster.spec import FolderOptions, check, foresee, outage
from holdfast.components.gluster.watch import irreplaceable, probes
from holdfast.model.contract import Component, Drills, Leading, Membership, Rules

component = Component(
    name="gluster",
    purpose="keeps uploaded files, so that every server has them",
    kind="files",
    default=True,
    options=FolderOptions,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(data=data, replicated=True, fixed=True),
    rules=Rules(check=check, foresee=foresee, notes=notes, outage=outage),
    leading=Leading(irreplaceable=irreplaceable),
    drills=Drills(faults=faults),
)
