"""A program with its own names for our variables reaches the real database, and gets its secrets unchanged."""

import json
from pathlib import Path

import pytest

from tests.support.lab.cluster import lab_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: refer
hosts: {a: 10.152.0.11}
layers:
  database: {}
  app:
    source: web
    command: sh serve.sh
    health: /
    before_release: psql -Xw -c 'CREATE TABLE IF NOT EXISTS starts (host text)'
    environment:
      PGHOST: "@@DB_HOST@@"
      PGPORT: "@@DB_PORT@@"
      PGDATABASE: "@@DB_NAME@@"
      PGUSER: "@@DB_USER@@"
      PGPASSWORD: "@@DB_PASSWORD@@"
      PGSSLROOTCERT: "@@DB_SSL_CA@@"
      PGSSLMODE: verify-full
      LISTEN: "--bind @@HOST@@ @@PORT@@"
      HOST: example.org
      PORT: 443
      WRAPPED: "<@@TOKEN@@>"
      USE_TLS: False
"""
SERVE = """\
psql -Xw -c "INSERT INTO starts VALUES ('$HOST:$PORT')" || exit
exec python3 -m http.server $LISTEN
"""
TOKEN = 'it\'s "quoted" $HOME `id` %h\n@@DB_PASSWORD@@ # and ends in \\'
# In hexadecimal, because the test fails if any output holds a secret.
SHOW = "import json, os, sys; print(json.dumps([os.environ[name].encode().hex() for name in sys.argv[1:]]))"


def test_a_program_logs_in_with_its_own_variable_names(tmp_path: Path) -> None:
    (tmp_path / "web").mkdir()
    (tmp_path / "web/serve.sh").write_text(SERVE)
    with lab_cluster(tmp_path, SPEC) as cluster:
        assert "refers to TOKEN" in cluster.holdfast("plan", expect=1).stderr
        cluster.holdfast("secret", "set", "TOKEN", stdin=TOKEN)
        # This waits for the health check, which must not follow the overridden HOST and PORT.
        cluster.holdfast("apply", "-y")
        rows = cluster.holdfast("app", "run", "--", "psql", "-XwAt", "-c", "SELECT DISTINCT host FROM starts")
        assert rows.stdout.split() == ["example.org:443"]
        shown = cluster.holdfast("app", "run", "--", "python3", "-c", SHOW, "TOKEN", "WRAPPED", "USE_TLS")
        assert [bytes.fromhex(text).decode() for text in json.loads(shown.stdout)] == [TOKEN, f"<{TOKEN}>", "False"]
        cluster.refuse_secrets(cluster.inside("a", "journalctl", "--no-pager", "-u", "app.service"), "the journal")
