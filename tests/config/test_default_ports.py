"""Default ports never collide, and a layer that has been applied keeps them."""

from datetime import UTC, datetime

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.transition import write_layout
from holdfast.engines.app.spec import port_of
from holdfast.state.vault import Vault
from tests.support.cluster_files import cluster_file

# The names FIRST and SECOND both lead to this port.
FIRST, SECOND, PORT = "s0", "s9", 8882


def write(folder, names, extra=""):
    (folder / "web").mkdir(exist_ok=True)
    (folder / "web/main.py").write_text("pass\n")
    apps = "".join(
        f", {name}: {{kind: app, source: web, command: x, domains: [{name}.example.org]}}" for name in names
    )
    (folder / "cluster.yaml").write_text(cluster_file("edge: {}" + apps + extra))
    return load(folder / "cluster.yaml")


def ports(spec):
    return {layer.name: port_of(layer) for layer in spec.of_kind("app")}


def apply(folder, spec):
    design, vault = make_design(spec), Vault.beside(folder / "cluster.yaml")
    vault.values_for(design, datetime.now(UTC))
    vault.save()
    write_layout(folder / ".holdfast", layout_of(design))


def test_many_applications_with_caches_get_ports_of_their_own(tmp_path):
    spec = write(tmp_path, [f"s{number}" for number in range(120)], ", cache: {}")
    assert len(set(ports(spec).values())) == 120
    assert any(layer.port_shift for layer in spec.of_kind("cache"))


@pytest.mark.parametrize(("old", "new"), [(FIRST, SECOND), (SECOND, FIRST)])
def test_the_new_application_gives_way_and_keeps_its_port(tmp_path, old, new):
    apply(tmp_path, write(tmp_path, [old]))
    both = write(tmp_path, [old, new])
    assert ports(both) == {old: PORT, new: PORT + 1}
    apply(tmp_path, both)
    assert ports(write(tmp_path, [old, new])) == ports(both)
    alone = write(tmp_path, [new])
    assert ports(alone) == {new: PORT + 1}
    apply(tmp_path, alone)
    assert ports(write(tmp_path, [old, new])) == ports(both)


def test_a_port_in_the_file_moves_a_new_application_but_never_a_running_one(tmp_path):
    chosen = f", own: {{kind: app, source: web, command: x, domains: [own.example.org], port: {PORT}}}"
    assert ports(write(tmp_path, [FIRST], chosen)) == {FIRST: PORT + 1, "own": PORT}
    apply(tmp_path, write(tmp_path, [FIRST]))
    with pytest.raises(SpecError, match=f"port {PORT} is taken"):
        write(tmp_path, [FIRST], chosen)
