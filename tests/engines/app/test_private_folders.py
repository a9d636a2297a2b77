"""Visitors cannot read a writable folder of a PHP site, unless it is for uploads or the file says so."""

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.app.private_folders import new_defaults, private_folders
from tests.support.cluster_files import build_design, build_spec, cluster_file

PACKAGE = "package: wiki, php: /usr/share/wiki"


@pytest.mark.parametrize(
    ("options", "closed"),
    [
        ("source: s, php: ., files: [data, files, uploads, media/2027, uploads2]", "data files uploads2"),
        ("source: s, php: ., files: [wp-content/uploads, wp-content/updraft]", "wp-content/updraft"),
        ("source: s, php: ., files: [., private/uploads, sites/default/files]", "private/uploads"),
        ("source: s, php: ., files: [data, docs], public: [docs]", "data"),
        ("source: s, php: web, files: [storage, web2, web/images, web/logs], local: [web/logs]", "web/logs"),
        (f"{PACKAGE}, files: [config, data], writable: [/usr/share/wiki/config]", "data /usr/share/wiki/config"),
        (f"{PACKAGE}, writable: [/var/lib/wiki, /usr/share/wiki/css], public: [/usr/share/wiki/css]", ""),
        ("source: s, command: run, files: [data], writable: [data]", ""),
    ],
)
def test_folders_in_the_document_root_are_closed(options: str, closed: str) -> None:
    spec = build_spec(cluster_file(f"app: {{{options}}}"))
    assert list(private_folders(spec, spec.layers["app"])) == closed.split()


def test_an_existing_site_is_told_the_line_that_keeps_its_pictures() -> None:
    design = build_design(cluster_file("app: {source: s, php: ., files: [logos, uploads]}"))
    files = {part.path: part.content for part in design.parts[Member("app", "a")] if isinstance(part, File)}
    assert 'Use Private "/opt/holdfast/app/current/logos"' in files["/etc/app/apache.conf"]
    (default,) = new_defaults(design.spec, design.spec.layers["app"])
    assert default.old_line == "layers.app.public: [logos]"
