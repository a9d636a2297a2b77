"""Render every file of a design as plain text, so that the owner can inspect the whole configuration."""

from holdfast.core.contract.parts import (
    Archive,
    Certificate,
    Directory,
    File,
    KeyPair,
    Link,
    Once,
    Package,
    Part,
    Program,
    Step,
    Unit,
    User,
    unescape_content,
)
from holdfast.core.design.design import Design


def render_design(design: Design) -> dict[str, str]:
    """Return the text of every file of the design, keyed by a path such as ``HOST/etc/…``.

    For each host, the result also has a file ``HOST/PARTS.txt`` that lists the host's parts: its packages, users,
    files, units and so on. Secrets and certificates appear as placeholders (``@@name@@``), never as values.
    """
    files: dict[str, str] = {}
    for host in design.spec.hosts:
        lines: list[str] = []
        for member in design.members_on(host.name):
            parts = design.parts[member]
            files |= {
                f"{host.name}{part.path}": unescape_content(part.content) for part in parts if isinstance(part, File)
            }
            lines += [f"# {member.name}", *filter(None, map(describe_part, parts)), ""]
        files[f"{host.name}/PARTS.txt"] = "\n".join(lines)
    return files


def describe_part(part: Part) -> str:
    """Describe a part in one line; return "" for parts that exist only on the operator's computer."""
    match part:
        case Package():
            return f"package {part.name}" + (" (on physical servers)" if part.physical_only else "")
        case User():
            return f"user {part.name}"
        case Directory():
            return f"directory {part.path} ({part.owner}:{part.group} {part.mode:04o})"
        case File():
            return f"file {part.path} ({part.owner}:{part.group} {part.mode:04o}){_on_change_suffix(part)}"
        case Archive():
            return f"archive {part.path} from {part.source} {part.digest[:12]}"
        case Program():
            return f"program holdfast-node, version {part.digest}"
        case Link():
            return f"link {part.path} -> {part.target}{_on_change_suffix(part)}"
        case Certificate():
            return f"certificate {part.name} for {', '.join((*part.dns, *part.addresses))}"
        case KeyPair():
            return f"key pair {part.name}, made on the host"
        case Unit():
            return f"unit {part.name} {'enabled and running' if part.running else 'off'}"
        case Once():
            return f"{part.name}, once for all hosts: {part.argv[-1]}"
        case Step():
            return f"step {part.name}: {' '.join(part.argv)}"
    return ""


def _on_change_suffix(part: File | Link) -> str:
    return f", on change: {part.effect.label} {part.unit}" if part.unit else ""
