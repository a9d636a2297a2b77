"""GlusterFS: a folder shared by all hosts of an application, and replicated on three hosts."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Rules
from holdfast.engines.files.gluster.build import VOLUMES, build, data_folders, declare, expel, place, rebuild, survive
from holdfast.engines.files.gluster.faults import faults
from holdfast.engines.files.gluster.probes import explain_irreplaceable, inspections, probes
from holdfast.engines.files.gluster.spec import FolderOptions, check, new_defaults, outage, weaknesses

component = Component(
    name="gluster",
    purpose="replicates the shared folders, so that every server has their files",
    kind="files",
    aliases=("glusterfs", "nfs"),
    default=True,
    options=FolderOptions,
    place=place,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(check=check, weaknesses=weaknesses, new_defaults=new_defaults, outage=outage),
    membership=Membership(
        data_folders=data_folders,
        disposable_folders=lambda _context: (VOLUMES,),
        replicated=True,
        survive=survive,
        expel=expel,
        rebuild=rebuild,
    ),
    leading=Leading(irreplaceable_reason=explain_irreplaceable),
    diagnostics=Diagnostics(inspections=inspections),
    drills=Drills(faults=faults),
)
