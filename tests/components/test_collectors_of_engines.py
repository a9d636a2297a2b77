"""The components' own collectors, against real files and sockets, with the modules that a request carries."""

from dataclasses import replace
from pathlib import Path

from holdfast.model.probes import Reading, State, reading_of
from tests.support.layouts import probes
from tests.support.probing import collect, make_certificate


def examine(component: str, name: str, **options: object) -> Reading:
    """Return the reading of a probe on this computer, with some options of its collector replaced."""
    probe = probes(component)[name]
    return reading_of(probe, collect(replace(probe.collect, options={**probe.collect.options, **options})))


def test_a_certificate_counts_once_it_has_been_issued(tmp_path: Path) -> None:
    make_certificate(tmp_path / "host", 60)
    (tmp_path / "host.pem").write_text((tmp_path / "host.key").read_text() + (tmp_path / "host.crt").read_text())
    options = {"required": [f"{tmp_path}/host.pem"], "optional": [f"{tmp_path}/dcs.pem"]}
    reading = examine("pki", "certificates", **options)
    assert (reading.state, reading.facts) == (State.OK, {"days_left": "59"})
    (tmp_path / "dcs.issuer.pem").touch()
    assert examine("pki", "certificates", **options).state is State.DOWN
    (tmp_path / "dcs.pem").write_text("garbage")
    assert examine("pki", "certificates", **options).state is State.DOWN
