"""Compose files mean the same to `init` as to Compose itself.

The long test asks the real program: `docker-compose`, or the one that DOCKER_COMPOSE names. It needs no Docker.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.features.init.compose.files import find_compose_files
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.services import count_replicas, read_services
from holdfast.features.init.compose.variables import Variables
from tests.support.init_projects import write_files


def web(keys):
    return f"services:\n  web: {{image: web, {keys}}}\n"


# The files of each project, and what Compose makes of them, apart from `USUAL`.
USUAL = {"environment": {}, "command": [], "replicas": 1, "build": None, "mounts": {}, "ports": []}
PROJECTS = {
    "no replicas": (
        {"compose.yaml": web("scale: 2") + "  a: {image: web, deploy: {replicas: 0}}\n  b: {image: web, scale: 0}"},
        {"replicas": 2},
    ),
    "two env_file": (
        {"compose.yaml": web("env_file: a"), "compose.override.yaml": web("env_file: b"), "a": "A=1", "b": "B=${A}2"},
        {"environment": {"A": "1", "B": "12"}},
    ),
    "short build": (
        {
            "compose.yaml": web("build: ./site"),
            "compose.override.yml": web("build: {target: live, args: [A=1]}"),
        },
        {"build": ["site", "live", {"A": "1"}]},
    ),
    "other override": (
        {"compose.yaml": web("command: a"), "docker-compose.override.yml": web("command: b 'c d'")},
        {"command": ["b", "c d"]},
    ),
    "two files": (
        {"docker-compose.yaml": web("command: a"), "docker-compose.yml": web("command: b")},
        {"command": ["b"]},
    ),
    "no command": ({"compose.yaml": web("command: a"), "compose.override.yaml": web("command: null")}, {}),
    "COMPOSE_FILE": (
        {
            ".env": "COMPOSE_FILE=compose.yaml:live.yaml",
            "compose.yaml": web("ports: ['80:81']"),
            "live.yaml": web("command: live, ports: ['82']"),
            "compose.override.yaml": web("command: dev"),
        },
        {"command": ["live"], "ports": [81, 82]},
    ),
    "extends": (
        {
            "compose.yaml": web("extends: {file: base/a.yaml, service: web}, env_file: vars"),
            "base/a.yaml": web("build: ../site, env_file: vars, volumes: ['./conf:/conf']"),
            "base/vars": "A=base\nB=base",
            "vars": "B=top",
        },
        {"environment": {"A": "base", "B": "top"}, "build": ["site", "", {}], "mounts": {"/conf": "base/conf"}},
    ),
    "extends without a context": (
        {"compose.yaml": web("extends: {file: base/a.yaml, service: web}"), "base/a.yaml": web("build: {target: a}")},
        {"build": [".", "a", {}]},
    ),
    "mounts": (
        {"compose.yaml": web("volumes: ['./a:/a', './b:/b']"), "compose.override.yaml": web("volumes: ['./c:/a']")},
        {"mounts": {"/a": "c", "/b": "b"}},
    ),
    "raw": (
        {"compose.yaml": web("env_file: [{path: a, format: raw}]"), "a": "# no\nA='$B' # c\n"},
        {"environment": {"A": "'$B' # c"}},
    ),
    "escapes": (
        {"compose.yaml": web("env_file: a"), ".env": "C=c", "a": "A=\"\\$1\\t\\\\\"\nB=#fff\nC\nD\nE='it\\'s $C'"},
        {"environment": {"A": "$1\t\\", "B": "#fff", "C": "c", "E": "it's $C"}},
    ),
    "precedence": (
        {
            "compose.yaml": web("env_file: a, environment: [A=own, B, C, 'D=${B:+x}${NONE:-y}']"),
            ".env": "B=dot",
            "a": "A=file\nB=file\nC=file\nE=$B",
        },
        {"environment": {"A": "own", "B": "dot", "D": "xy", "E": "dot"}},
    ),
    "profiles": (
        {
            "compose.yaml": web("profiles: [live]") + "  a: {image: a, profiles: [dev]}",
            ".env": "COMPOSE_PROFILES=live",
        },
        {},
    ),
}


def describe(folder, keys, environment, command, mounts, ports):
    def relative(path):
        return os.path.relpath(folder / path, folder)

    build = keys.get("build")
    return {
        "environment": environment,
        "command": command,
        "replicas": count_replicas(keys),
        "build": build and [relative(build.get("context", ".")), build.get("target", ""), build.get("args", {})],
        "mounts": {target: relative(source) for target, source in mounts},
        "ports": sorted(ports),
    }


@pytest.mark.parametrize("name", PROJECTS)
def test_init_reads_a_project_as_expected(tmp_path, name):
    files, differences = PROJECTS[name]
    write_files(tmp_path, files)
    (it,) = read_services(find_compose_files(tmp_path), ProjectFolder(tmp_path), Variables({}), Report())
    mounts = [(mount.target, mount.source) for mount in it.mounts]
    assert describe(tmp_path, it.keys, it.environment, it.command, mounts, it.ports) == USUAL | differences


@pytest.mark.long
@pytest.mark.parametrize("name", PROJECTS)
def test_compose_reads_a_project_as_expected(tmp_path: Path, name):
    program = shutil.which(os.environ.get("DOCKER_COMPOSE", "docker-compose"))
    if not program:
        pytest.skip("needs docker-compose")
    files, differences = PROJECTS[name]
    write_files(tmp_path, files)
    argv = (program, "--project-name=test", "config", "--format=json")
    printed = subprocess.run(argv, cwd=tmp_path, env={}, capture_output=True, check=True, timeout=120).stdout
    # Compose prints its result as a Compose file, in which a dollar sign is doubled.
    services = json.loads(printed.replace(b"$$", b"$"))["services"]
    (keys,) = (keys for keys in services.values() if count_replicas(keys))
    environment = {name: value for name, value in keys.get("environment", {}).items() if value is not None}
    mounts = [(mount["target"], mount["source"]) for mount in keys.get("volumes", ())]
    ports = [port["target"] for port in keys.get("ports", ())]
    assert describe(tmp_path, keys, environment, keys.get("command") or [], mounts, ports) == USUAL | differences
