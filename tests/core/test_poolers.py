"""Commands that may change a schema renew the application's poolers. The servers are imitated."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.core.apply import converge
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.errors import RunError
from holdfast.core.operation import Restart
from holdfast.features.app_import import steps as importing
from holdfast.features.live_import import cutover
from holdfast.features.run import schema, session
from holdfast.ssh.connection import WireError
from holdfast.state.vault import Vault
from tests.support.cli import Settled
from tests.support.cluster_files import build_design, cluster_file
from tests.support.fake_machine import Machine

APP = "{kind: app, domains: [NAME.example.org], source: x, command: run, database_pooling: true}"
LAYERS = "edge: {}, database: {}, backup: false, " + ", ".join(
    f"{name}: {APP.replace('NAME', name)}" for name in ("app", "news")
)
RENEW = "/usr/local/lib/holdfast/pooler-console /etc/pooler-app/settings.json renew"
pytestmark = pytest.mark.slow


def migrate(cluster, monkeypatch, change):
    monkeypatch.setattr(converge, "act_on_hosts", AsyncMock())
    monkeypatch.setattr(converge, "run_once", change)

    async def run():
        async with cluster.open_fleet() as fleet:
            ctx, member = Mock(design=cluster.design, fleet=fleet), Member("app", "a")
            await converge._run_once_parts(ctx, {member: [Mock()]}, {member: ()})

    asyncio.run(run())


def run_command(cluster, monkeypatch, change):
    monkeypatch.setattr(session.signal, "signal", Mock())
    monkeypatch.setattr(session, "_run_on_first_host", change)
    session.run_session(cluster, "app", Mock(), "app db")


def import_dump(cluster, monkeypatch, change):
    monkeypatch.setattr(importing, "_import_dump", change)
    monkeypatch.setattr(importing, "_inspect_target", AsyncMock(return_value=Mock(descriptions=())))
    monkeypatch.setattr(importing, "wait_for_transfers", AsyncMock())
    for name in ("require_replace_option", "_report_result"):
        monkeypatch.setattr(importing, name, Mock())
    monkeypatch.setattr(importing, "_total_sizes", Mock(return_value=(0, 0)))
    importing.run_import(cluster, "app", Mock(), (), replace=True, yes=True)


def make_cluster(folder: Path, machines: dict[str, Machine]) -> Cluster:
    async def connect(host):
        if host not in machines:
            raise WireError(f"{host}: no answer")
        return machines[host].wire()

    file = folder / "cluster.yaml"
    return Cluster(file, build_design(cluster_file(LAYERS)), Vault.beside(file), connect, Mock())


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("command", [migrate, run_command, import_dump])
def test_each_pooler_of_the_application_is_renewed_afterwards(tmp_path, monkeypatch, command, fails):
    machines = {name: Machine(name) for name in "abc"}

    async def change(*_):
        for machine in machines.values():
            machine.done.append("changed")
        if fails:
            raise RunError("it stopped halfway")
        return 0

    with pytest.raises(RunError, match="halfway") if fails else nullcontext():
        command(make_cluster(tmp_path, machines), monkeypatch, change)
    assert [machine.done for machine in machines.values()] == [["changed", RENEW]] * 3


def test_a_pooler_that_cannot_be_reached_is_named_and_fails_nothing(tmp_path, monkeypatch, capsys):
    machines = {name: Machine(name) for name in "ac"}
    run_command(make_cluster(tmp_path, machines), monkeypatch, AsyncMock(return_value=0))
    assert [machine.done for machine in machines.values()] == [[RENEW]] * 2
    assert "the pooler of app on b may keep stale statements" in capsys.readouterr().err


@pytest.mark.parametrize(("answer", "steps"), [("current\n", []), ("stale\n", [(Restart("app"),)])])
def test_only_a_stale_statement_restarts_the_application(tmp_path, monkeypatch, answer, steps):
    machines = {name: Settled(name, says=answer if name == "b" else "current\n") for name in "abc"}
    monkeypatch.setattr(schema, "perform", perform := Mock())
    run_command(make_cluster(tmp_path, machines), monkeypatch, AsyncMock(return_value=0))
    assert [call.args[1].steps for call in perform.call_args_list] == steps


def test_a_cutover_renews_the_poolers_before_visitors_arrive(tmp_path, monkeypatch):
    machines = {name: Machine(name) for name in "abc"}
    cluster = make_cluster(tmp_path, machines)
    running_import = Mock(cluster=cluster, layer=cluster.design.spec.layers["app"], is_old_server_lost=False)
    monkeypatch.setattr(cutover, "_open_import", Mock(return_value=running_import))
    monkeypatch.setattr(cutover, "_commit", AsyncMock(side_effect=RunError("cancelled")))
    with pytest.raises(RunError, match="cancelled"):
        cutover.cut_over(cluster.file, "app", 1, (), yes=True)
    assert [machine.done for machine in machines.values()] == [[RENEW]] * 3
