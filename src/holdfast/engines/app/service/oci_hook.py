"""Podman's hook that completes the OCI configuration of a container, from standard input to standard output.

It adds the application's variables, so that podman, which runs as root, never has them in its own environment.
Podman's option --env-file would not do: it cannot take a value of several lines.
"""

import json
import re
import sys
from errno import ENOSYS, EPERM
from pathlib import Path
from typing import Any

CLONE_NEWUSER = 0x10000000
# NAME="value", as `systemd_value` writes it.
_VARIABLE = re.compile(r'^([\w.-]+)="((?:[^"\\]|\\.)*)"$', re.DOTALL | re.MULTILINE)


def add_variables(process: dict[str, Any], environment_text: str) -> None:
    """Set the variables of an environment file for a container's process. They replace those of the image."""
    variables = dict(entry.partition("=")[::2] for entry in process.get("env", ()))
    for name, quoted in _VARIABLE.findall(environment_text):
        variables[name] = re.sub(r"\\(.)", r"\1", quoted)
    process["env"] = [f"{name}={text}" for name, text in variables.items()]


def refuse_user_namespaces(seccomp: dict[str, Any]) -> None:
    """Tighten podman's seccomp profile. Every other kind of namespace needs a capability that containers lack."""
    for rule in seccomp["syscalls"]:
        rule["names"] = [name for name in rule["names"] if name not in ("clone", "clone3", "unshare")]

    def calls_with(flag: int) -> dict[str, Any]:
        condition = {"index": 0, "op": "SCMP_CMP_MASKED_EQ", "value": CLONE_NEWUSER, "valueTwo": flag}
        return {"names": ["clone", "unshare"], "args": [condition]}

    seccomp["syscalls"] = [
        *(rule for rule in seccomp["syscalls"] if rule["names"]),
        {**calls_with(0), "action": "SCMP_ACT_ALLOW"},
        {**calls_with(CLONE_NEWUSER), "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM},
        # A filter cannot read the flags of clone3. With this error, programs fall back to clone.
        {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": ENOSYS},
    ]


def main(annotation: str) -> None:
    """Print the completed configuration; its ``annotation`` names the environment file. A failure stops the start."""
    config = json.load(sys.stdin)
    environment_file = Path(config["annotations"][annotation])
    add_variables(config["process"], environment_file.read_bytes().decode())
    refuse_user_namespaces(config["linux"]["seccomp"])
    json.dump(config, sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1])
