"""The help of ``app move``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app move": Verb(
        CHANGE,
        "Migrate a WordPress site, using its folder and either a dump or the old server.",
        (
            "holdfast app move old old.sql.gz              # into a lab",
            "holdfast app move old old.sql.gz 192.0.2.11 192.0.2.12 192.0.2.13 --vip 192.0.2.100",
            "holdfast app move old new.sql.gz --replace    # the real move, after a rehearsal",
            "holdfast app move old 192.0.2.11 192.0.2.12 192.0.2.13 --from root@203.0.113.7:/var/www/html",
        ),
    ),
}
