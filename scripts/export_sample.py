"""Write the sample of a commit's exports, with that commit's own code: python -m scripts.export_sample COMMIT

It needs root for a lab. See tests/data/formats/README.md.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from scripts.format_sample import ROOT, write_archive

EXPORTING_CLUSTER = """\
name: exporting
hosts: {a: 10.87.5.11}
layers:
  edge: {}
  onpostgres:
    {kind: app, source: app, command: python3 app.py, domains: [a.test], database: database, files: [uploads]}
  ongalera: {kind: app, source: app, command: python3 app.py, domains: [b.test], database: mariadb}
  database: {}
  mariadb: {kind: database, engine: galera}
"""
EXPORTING_APPLICATION = """\
import http.server, os, pathlib
if (uploads := pathlib.Path("/var/lib/app-onpostgres/uploads")).is_dir() and os.access(uploads, os.W_OK):
    (uploads / "photo.txt").write_text("a photo")
address = (os.environ["HOST"], int(os.environ["PORT"]))
http.server.ThreadingHTTPServer(address, http.server.SimpleHTTPRequestHandler).serve_forever()
"""
# For each engine, the client that fills the application's database, and its script.
_PSQL = ("runuser", "-u", "postgres", "--", "psql", "-d", "app_onpostgres", "-v", "ON_ERROR_STOP=1")
CLIENTS = {
    "postgres": ((*_PSQL, "-c", "SET ROLE app_onpostgres", "-f", "-"), "postgres-source.sql"),
    "galera": (("mariadb", "--comments", "app_ongalera"), "mariadb-source.sql"),
}


def write_export(tree: Path) -> None:
    """Export an application on each database, on a lab of one machine."""
    export = ("app", "export") if "app export" in (tree / "docs/reference/cli.md").read_text() else ("export",)
    with tempfile.TemporaryDirectory() as project:

        def holdfast(*words: str, stdin: str = "") -> None:
            argv, environment = (sys.executable, "-m", "holdfast", *words), os.environ | {"PYTHONPATH": f"{tree}/src"}
            subprocess.run(argv, cwd=project, env=environment, input=stdin, text=True, check=True)

        Path(project, "cluster.yaml").write_text(EXPORTING_CLUSTER)
        Path(project, "app").mkdir()
        Path(project, "app/app.py").write_text(EXPORTING_APPLICATION)
        Path(project, "app/healthz").touch()
        try:
            holdfast("lab", "up")
            holdfast("apply", "-y")
            for engine, (client, source) in CLIENTS.items():
                holdfast("lab", "shell", "a", "--", *client, stdin=(ROOT / "tests/data/dumps" / source).read_text())
                holdfast(*export, engine, "--app", f"on{engine}")
                shutil.copy(Path(project, engine, "database.sql.gz"), f"{engine}.sql.gz")
            shutil.copy(Path(project, "postgres/files.tar.gz"), ".")
        finally:
            holdfast("lab", "down")


if __name__ == "__main__":
    write_archive(sys.argv[1], f"exports/{sys.argv[1]}", write_export)
