"""No private value leaves a Compose project through any key: not to the terminal, and not into a file."""

import json
import random
import shutil
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.common.errors import KnownError
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.features.init.compose.translation import translate
from holdfast.state.vault import Vault
from tests.support import effort
from tests.support.cli import Desk
from tests.support.init_projects import write_files

# Each value has this word, which survives any splitting and any change of case.
MARKER = "zq7xk"
VALUES = (
    *(MARKER, f"{MARKER}=1", f"A={MARKER}", f"/{MARKER}/a.conf", f"./{MARKER}", f"{MARKER}.example.org"),
    *(f"https://hooks.example.org/T0/{MARKER}", f"https://{MARKER}.example.org", f"a b:{MARKER}:c", f"1.2-{MARKER}"),
    *(f"http://api:81/{MARKER}", f"postgres://me:pw@db/me?key={MARKER}", f"http://localhost:8080/{MARKER}"),
    *(f"host=db options={MARKER}", f"{MARKER},db:5432", f"{MARKER.upper()}/mongodb{MARKER}"),
)
NAMES = ("HOOK", "TAG", "APP_PORT", "HOOK_URL", "REGISTRY", "DB_NAME", "API_TOKEN")
USES = ("${%s}", "${%s:-a}", "${%s:?}", "${NONE:-${%s}}", "${NONE:-${%s:+${%s}}}", "${INDIRECT}", "${SUFFIX_FILE}")
PLACEMENTS = ("{use}", "{text}{use}", "{use}{text}", "{text}/{use}", "{text}:{use}", "{head}{use}{tail}")
WEB = {
    "image": "example.org/web:1",
    "container_name": "front",
    "command": ["sh", "-c", "serve"],
    "entrypoint": "start now",
    "ports": ["8080:80", {"target": "81", "published": "82", "protocol": "tcp", "host_ip": "127.0.0.1"}],
    "expose": ["80"],
    "environment": {"A": "a", "DB_HOST": "db", "DB_PASSWORD_FILE": "/run/pw", "API_URL": "http://api:81"},
    "env_file": ["vars", {"path": "vars", "required": "false", "format": "raw"}],
    "labels": ["traefik.http.routers.web.rule=Host(`web.example.org`)"],
    "healthcheck": {"test": ["CMD", "curl", "http://localhost/ready"], "interval": "5s"},
    "volumes": [
        "./a.conf:/etc/a.conf:ro",
        "data:/data",
        {"type": "bind", "source": "./b", "target": "/b", "content": "text"},
    ],
    "tmpfs": "/tmp",
    "secrets": ["key", {"source": "key", "target": "other"}],
    "configs": ["inline", "variable"],
    "depends_on": ["db"],
    "links": ["api:api"],
    "networks": {"inner": {"aliases": ["www"]}},
    "deploy": {"replicas": "1", "resources": {"limits": {"memory": "1g", "cpus": "1"}}},
    "extends": {"file": "base.yaml", "service": "base"},
    "user": "me",
}
API = {
    "build": {"context": "api", "dockerfile": "Dockerfile", "target": "live", "args": ["A=a"], "network": "host"},
    "environment": ["VIRTUAL_HOST=api.example.org", "VIRTUAL_PORT=81", "B"],
    "mem_limit": "1g",
}
PROJECT = {
    "compose.yaml": {
        "name": "shop",
        "include": ["more.yaml"],
        "services": {
            "web": WEB,
            "api": API,
            "jobs": {"image": "example.org/web:1", "command": "work", "restart": "always", "scale": "1"},
            "db": {"image": "postgres:16", "environment": {"POSTGRES_DB": "me"}},
            "events": {"image": "mongodb"},
            "debug": {"image": "debug", "profiles": ["debug"]},
        },
        "volumes": {"data": {"external": "true", "name": "old"}},
        "secrets": {"key": {"file": "a.conf"}},
        "configs": {"inline": {"content": "text"}, "variable": {"environment": "B"}},
    },
    "base.yaml": {"services": {"base": {"volumes": ["base:/base"], "environment": {"BASE": "a"}}}},
}
OTHER_FILES = {"a.conf": "", "vars": "C=1", "api/Dockerfile": "FROM a AS live\nEXPOSE 81\nCMD serve"}


def vary(node, change):
    """Yield a copy of plain data for each of its texts and keys, in which that one has been changed."""
    if isinstance(node, str):
        yield change(node)
    elif isinstance(node, list):
        for index, item in enumerate(node):
            yield from ([*node[:index], each, *node[index + 1 :]] for each in vary(item, change))
    else:
        for key, item in node.items():
            yield {(change(key) if other == key else other): value for other, value in node.items()}
            yield from (node | {key: each} for each in vary(item, change))


def generate_projects(chance):
    """Yield the files of projects that use a private value in each place in turn, and the shell's variables."""
    name = chance.choice(NAMES)

    def change(text):
        use, middle = chance.choice(USES).replace("%s", name), chance.randrange(len(text))
        return chance.choice(PLACEMENTS).format(text=text, use=use, head=text[:middle], tail=text[middle:])

    for file, document in PROJECT.items():
        for changed in vary(document, change):
            value, is_from_shell = chance.choice(VALUES), chance.random() < 0.5
            own_line = "" if is_from_shell else f"{name}='{value}'\n"
            variables = f"{own_line}INDIRECT=${name}\nSUFFIX_FILE=/a/${name}\nB=$INDIRECT\n"
            documents = {path: json.dumps(data) for path, data in (PROJECT | {file: changed}).items()}
            yield OTHER_FILES | documents | {".env": variables}, ({name: value} if is_from_shell else {})


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    return Desk(tmp_path, monkeypatch, capsys)


def run_init(desk, files, shell):
    """Return in lower case all that init prints and writes, apart from the vault, and the vault's text."""
    for entry in desk.folder.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    write_files(desk.folder, files)
    before, vault = desk.files(), Vault.beside(Path("cluster.yaml")).path
    with pytest.MonkeyPatch.context() as patch:
        for name, value in shell.items():
            patch.setenv(name, value)
        output = desk.holdfast("init", "--kind", "compose")
    written = {path: text for path, text in desk.files().items() if path not in (*before, str(vault))}
    return f"{output}{written}".lower(), vault.read_text().lower() if vault.exists() else ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_no_key_lets_a_private_value_into_the_translation(tmp_path, seed):
    translated_count = 0
    for files, shell in generate_projects(random.Random(seed)):
        write_files(tmp_path, files)
        try:
            result = translate([tmp_path / "compose.yaml"], ProjectFolder(tmp_path), tmp_path, "", shell)
        except KnownError as error:
            texts = str(error)
        else:
            translated_count += 1
            stored = result.secret_values if shell else list(result.secret_values)
            texts = repr((result.layers, result.files, result.report, result.secret_commands, stored))
        assert MARKER not in texts.lower(), (files, shell)
    assert translated_count > 100


@pytest.mark.slow
def test_no_key_lets_a_private_value_into_the_output_or_a_file(desk):
    chance, written_count = random.Random(5), 0
    for files, shell in chance.sample(list(generate_projects(chance)), effort.tries(20)):
        output, vault = run_init(desk, files, shell)
        assert MARKER not in output + (vault if shell else ""), (files, shell)
        written_count += Path("cluster.yaml").exists()
    assert written_count


def web(keys):
    return {"compose.yaml": f"services:\n  web: {{ports: ['80'], {keys}}}\n  db: {{image: postgres}}"}


@pytest.mark.parametrize(
    "keys",
    [
        "image: 'evil.example.org/${HOOK}'",
        "image: 'evil.example.org${KEY_DIR}'",
        "image: a, environment: ['${HOOK}']",
        "image: a, environment: {A: 'x${SHORT}y'}",
        "image: a, env_file: .env",
        "image: a, extends: {file: vars, service: a}",
        "build: {dockerfile: .env}",
        "build: {dockerfile: vars}, env_file: vars",
    ],
)
def test_known_ways_out_are_closed(desk, keys):
    variables = f"HOOK=a/{MARKER}=b\nSHORT={MARKER}\nA_FILE=/$OWN"
    files = web(keys) | {".env": variables, "vars": f"A: !{MARKER}\nB={MARKER}"}
    assert MARKER not in run_init(desk, files, {"OWN": MARKER, "KEY_DIR": f"/keys/{MARKER}"})[0]


def translate_web(folder, keys, variables):
    write_files(folder, web(keys) | {".env": variables})
    return translate([folder / "compose.yaml"], ProjectFolder(folder), folder, "", {})


@pytest.mark.parametrize("tag", ["1.4.2", "v2", "16-alpine", "3.12-slim-bookworm", "latest", "2.0.0-rc.1", "a1b2c3d"])
def test_a_version_is_no_private_value(tmp_path, tag):
    translation = translate_web(tmp_path, "image: 'example.org/web:$TAG'", f"TAG={tag}")
    assert translation.layers["web"]["image"] == f"example.org/web:{tag}"


def test_ports_and_sizes_are_no_private_values(tmp_path):
    compose = "services:\n  web: {image: a, ports: ['$LISTEN:$HTTP'], mem_limit: $MEMORY}\n  db: {image: $STORE}"
    variables = "LISTEN=0.0.0.0:8080\nHTTP=3000\nMEMORY=1.5g\nSTORE=postgres:16"
    write_files(tmp_path, {"compose.yaml": compose, ".env": variables})
    layers = translate([tmp_path / "compose.yaml"], ProjectFolder(tmp_path), tmp_path, "", {}).layers
    assert (layers["web"]["port"], layers["web"]["memory_limit"], "database" in layers) == (3000, "1536m", True)


@pytest.mark.parametrize(("query", "rest"), [("?sslmode=disable", ""), (f"?key={MARKER}", f"?key={MARKER}")])
def test_a_private_address_leads_to_the_layer_and_keeps_its_rest_in_the_vault(tmp_path, query, rest):
    translation = translate_web(tmp_path, "image: a, environment: [STORE]", f"STORE=postgres://me:pw@db/me{query}")
    end = "@@STORE_PART_VALUE@@" if rest else query
    address = f"postgres://@@DB_USER@@:@@DB_PASSWORD@@@@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@{end}"
    assert translation.layers["web"]["environment"]["STORE"] == address
    assert "".join(translation.secret_values.values()) == rest


def test_a_private_folder_of_settings_does_not_become_an_empty_volume(tmp_path):
    translation = translate_web(tmp_path, "image: a, volumes: ['$OWN/keys:/keys:ro']", f"OWN=/{MARKER}")
    assert "volumes" not in translation.layers["web"]
    assert ["web.volumes (/keys)"] in translation.report.obstacles.values()


def test_a_private_name_of_a_container_is_still_recognized(tmp_path):
    services = "web: {image: a, ports: ['80'], environment: ['DB_HOST=$SHOP-db']}"
    compose = f"services:\n  {services}\n  store: {{image: postgres, container_name: $SHOP-db}}"
    write_files(tmp_path, {"compose.yaml": compose, ".env": f"SHOP={MARKER}"})
    layers = translate([tmp_path / "compose.yaml"], ProjectFolder(tmp_path), tmp_path, "", {}).layers
    assert layers["web"]["environment"]["DB_HOST"] == "@@DB_HOST@@"


def test_the_rest_of_a_private_address_is_a_valid_reference(desk):
    run_init(desk, web("image: a, env_file: .env") | {".env": f"STORE=postgres://me:pw@db/me?key={MARKER}"}, {})
    assert desk.holdfast("check")[0] == 0


@pytest.mark.parametrize("keys", ["image: $OWN/web", "image: a, volumes: ['data:/$OWN']"])
def test_the_operator_is_told_where_a_value_is_missing_and_check_refuses(desk, keys):
    output, _ = run_init(desk, web(keys), {"OWN": MARKER})
    assert "replace «own_value» with the value" in output
    assert "«OWN_VALUE»" in str(YAML(typ="safe").load(Path("cluster.yaml"))["layers"]["web"])
    assert desk.holdfast("check")[0] != 0
