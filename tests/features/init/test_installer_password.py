"""Debian's real nginx accepts the password that `init` writes, and no other."""

import os

import pytest

from holdfast.engines.edge.nginx.access import password_path
from holdfast.features.init.installer_password import HASH_FILE, USER, ClosedSites
from tests.support.edge_rig import login, running_edge

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]


def test_only_the_operator_reaches_a_closed_site(tmp_path):
    closed = ClosedSites(tmp_path, {"php": ["php.test"]})
    closed.write_with({})
    password = (tmp_path / ".holdfast/installer-password").read_text().strip()
    with running_edge(tmp_path) as edge:
        edge.rig.write(password_path(HASH_FILE), (tmp_path / HASH_FILE).read_text())
        edge.use_rules(*closed.edge_options)
        visitors = ({}, login(USER, "guess"), login("# Written by holdfast init"), login(USER, password))
        assert [edge.ask("php.test/install/", headers).status for headers in visitors] == [401, 401, 401, 200]
        assert edge.ask("django.test/").status == 200
