"""Who gets a pooler, who may reach it, and which logins and how many sessions it has."""

import json
import re
from dataclasses import replace

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.apply.drain import find_dependent_clients
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import make_design
from holdfast.engines.database.pgbouncer.readings import read_pool
from holdfast.engines.database.pgbouncer.spec import PoolerNames
from holdfast.features.check.switchovers import describe_switchover_costs, list_switchover_costs
from holdfast.state.rotation import Phase
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_design, cluster_file
from tests.support.layouts import files

POOLED = "database_pooling: true"


def app(name="app", options=POOLED):
    return f"{name}: {{kind: app, domains: [{name}.example.org], source: x, command: run, {options}}}"


def design_of(*layers, database="database: {}"):
    return build_design(cluster_file(", ".join(("edge: {}", database, *layers))))


def port_of(design, name="app"):
    return PoolerNames(design.spec.layers[name]).port


def text_of(design, path, host="a"):
    return files(design)[host][path].content


def variables(design, path):
    return dict(re.findall(r'^(\w+)="(.*)"$', text_of(design, path), re.MULTILINE))


def test_pooling_is_no_default():
    design = design_of(app(options="health: /"))
    assert not [path for path, file in files(design)["a"].items() if re.search("pooler|DIRECT_URL", file.content)]


def test_only_the_web_server_is_pooled():
    more = "workers: {mail: {command: work}}, schedule: {tidy: {command: tidy, at: daily}}, before_release: migrate"
    design = design_of(app(options=f"{POOLED}, {more}, environment: {{JDBC: 'port=@@DB_PORT@@'}}"))
    web, direct = variables(design, "/etc/holdfast/app.pooled.env"), variables(design, "/etc/holdfast/app.env")
    assert web["DATABASE_DIRECT_URL"] == direct["DATABASE_DIRECT_URL"] == direct["DATABASE_URL"]
    assert web["DATABASE_URL"] == direct["DATABASE_URL"].replace(":5000/", f":{port_of(design)}/")
    assert {name for name in web if web[name] != direct[name]} == {"DATABASE_URL", "DB_PORT", "JDBC"}
    readers = [path for path, file in files(design)["a"].items() if "app.pooled.env" in file.content]
    assert readers == ["/etc/systemd/system/app.service"]


def test_a_container_finds_the_pooler_at_the_default_port():
    options = f"{POOLED}, database_tls: false, workers: {{mail: {{command: work}}}}"
    design = design_of(f"app: {{image: example.org/shop, port: 80, {options}}}")
    web, worker = (text_of(design, f"/etc/systemd/system/{unit}.service") for unit in ("app", "app-worker-mail"))
    assert f"5432:{port_of(design)}" in web
    assert "app.pooled.env" in web
    assert "5432:5003" in worker
    assert "app.pooled.env" not in worker


def test_a_staging_copy_has_the_variables_but_no_pooler():
    spec = replace(design_of(app()).spec, stagings={"app": Staging("staging.example.org", "a")})
    web = variables(make_design(spec), "/etc/holdfast/app-staging_app.pooled.env")
    assert web["DATABASE_URL"] == web["DATABASE_DIRECT_URL"]


def test_an_application_reaches_only_its_own_pooler_and_a_third_of_the_sessions_stays_free():
    design = design_of(app(), app("news"))
    allowed = {each.untrusted.user.name: each.endpoints for each in design.context_of("app").egress.allowed}
    assert ("127.0.0.1", port_of(design)) in allowed["app"]
    assert ("127.0.0.1", port_of(design)) not in allowed["app-news"]
    assert text_of(design, "/etc/pooler-news/users") == '"app_news" "@@database/app_news@@"\n'
    assert "max_db_connections = 21\n" in text_of(design, "/etc/pooler-news/pgbouncer.ini")
    assert find_dependent_clients(design, Member("pgbouncer-news", "b")) == (Member("news", "b"),)


@pytest.mark.parametrize("phase", list(Phase))
def test_the_pooler_accepts_the_login_of_this_phase_and_of_the_one_before(phase):
    design = make_design(replace(design_of(app()).spec, rotation=phase))
    web, users = variables(design, "/etc/holdfast/app.pooled.env"), text_of(design, "/etc/pooler-app/users")
    assert f'"{web["DB_USER"]}" "{web["DB_PASSWORD"]}"\n' in users
    assert users.count("\n") == (2 if phase.overlaps else 1)
    assert json.loads(text_of(design, "/etc/pooler-app/settings.json"))["login"] == web["DB_USER"]


def test_a_database_pauses_its_own_poolers_at_both_sites():
    layers = (app(options=f"{POOLED}, database: database"), app("news", f"{POOLED}, database: other"))
    data = cluster_file(", ".join(("database: {}", "other: {kind: database}", *layers)), hosts="a")
    text = data.replace("a: 10.5.0.1", "a: 10.5.0.1, z: {address: 10.6.0.1, site: south}")
    design = build_design(text + "sites: {north: {}, south: {standby: true}}\n")
    poolers = json.loads(text_of(design, "/etc/patroni/facts.json"))["poolers"]
    assert set(poolers) == {"pgbouncer@a", "pgbouncer@z"}
    port = PoolerNames(design.spec.layers["app"]).pause_port
    assert [(flow.source, flow.target) for flow in design.flows if flow.port == port] == [("z", "a"), ("a", "z")]


@pytest.mark.parametrize(
    ("layers", "words"),
    [
        (f"{app()}, database: {{engine: galera}}", "pooling needs PostgreSQL"),
        (f"{app(options=f'{POOLED}, database: none')}, database: {{}}", "pooling needs PostgreSQL"),
        (app(), "pooling needs PostgreSQL"),
        (f"{app()}, {app('pgbouncer', 'health: /')}, database: {{}}", "name of the pooler"),
    ],
)
def test_what_cannot_be_pooled_is_refused(layers, words):
    with pytest.raises(SpecError, match=words):
        build_design(cluster_file(layers))


def test_session_state_is_a_warning():
    reading = read_pool({"clients": 1, "waiting": 0, "session_state": ["LISTEN", "advisory locks"]})
    assert reading.state is State.OK
    assert "uses LISTEN, advisory locks on pooled" in reading.warnings[Code.POOLED_SESSION_STATE]


def test_check_says_what_a_switchover_costs_each_application():
    design = design_of(app(), app("news", "health: /"), app("solo", "database: none, cache: none"), "cache: {}")
    pooled, cache, direct = describe_switchover_costs(list_switchover_costs(design))
    assert pooled.startswith("a switchover of database, for app: pooled queries wait")
    assert cache.startswith("a switchover of cache, for app")
    assert "news" in cache
    assert direct.startswith("a switchover of database, for news: a request that uses an open connection fails")
    assert not list(list_switchover_costs(design_of(app(), database="database: {hosts: [a]}")))
