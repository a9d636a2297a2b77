"""The help of ``app import``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app import": Verb(
        CHANGE,
        "Import the database and uploads of an existing site.",
        (
            "holdfast app import --plan",
            "holdfast app import old.sql.gz",
            "holdfast app import --files wp-content/uploads",
            "holdfast app import old.sql.gz --files uploads.zip --into uploads --app blog --replace",
        ),
    ),
}
