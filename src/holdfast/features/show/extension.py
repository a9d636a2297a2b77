"""The web console shows the picture of the topology."""

from holdfast.core.contract.parts import PICTURE
from holdfast.core.extensions import Extension
from holdfast.features.show.topology.svg import topology_template

extension = Extension(local_values=lambda design: {PICTURE: topology_template(design)})
