"""The table of all commands, which the code calls *verbs*. `dispatch.py` finds the function for each of them."""

from dataclasses import dataclass

# The sections of the command list in the help.
FIRST_STEPS, LOOK, CHANGE, TRY_OUT = "First steps", "Look", "Change", "Try it out"
# The message after Ctrl-C for the commands of each section. It must be true no matter when Ctrl-C is pressed.
# A command can give a more specific message with `on_interrupt`.
AFTER_CTRL_C = {
    FIRST_STEPS: "nothing was changed on any server",
    LOOK: "nothing was changed",
    CHANGE: "holdfast status shows the cluster's state",
    TRY_OUT: "holdfast lab status shows which machines are on; holdfast lab heal undoes injected faults",
}


@dataclass(frozen=True, slots=True)
class Verb:
    """A command's entry in the help. An entry without examples only groups other commands."""

    section: str
    summary: str
    examples: tuple[str, ...] = ()


VERBS = {
    "init": Verb(
        FIRST_STEPS,
        "Write a first cluster file for your project.",
        (
            "holdfast init",
            "holdfast init 192.0.2.11 192.0.2.12 192.0.2.13 --vip 192.0.2.100",
            "holdfast init db1=192.0.2.11 db2=192.0.2.12 db3=192.0.2.13",
            "holdfast init --answers shop.yaml",
            "holdfast init -a software=WordPress -a hosting=Hetzner -a uploads=15GB",
            "holdfast init --compose compose.yaml --domain git.example.org",
        ),
    ),
    "check": Verb(
        FIRST_STEPS,
        "Check the cluster file, or the servers, drift, security or readiness to go live.",
        (
            "holdfast check",
            "holdfast check --explain",
            "holdfast check --failures",
            "holdfast check -o json -f - <other.yaml",
        ),
    ),
    "check servers": Verb(
        LOOK,
        "Check that new servers and their network meet the cluster's requirements.",
        ("holdfast check servers", "holdfast check servers -o json"),
    ),
    "check drift": Verb(LOOK, "What was changed on the servers since the last apply.", ("holdfast check drift",)),
    "check security": Verb(
        LOOK,
        "Audit the cluster's vulnerabilities, open ports, logins and exposed secrets.",
        ("holdfast check security", "holdfast check security --lists /media/usb/lists    # without the internet"),
    ),
    "check go-live": Verb(
        LOOK,
        "The checklist for going live: what is done, and what remains to do.",
        ("holdfast check go-live", "holdfast check go-live --skip operators    # you work alone"),
    ),
    "plan": Verb(
        LOOK,
        "What apply would change, with the effect of each change.",
        (
            "holdfast plan",
            "holdfast plan --out today.json    # then: holdfast apply today.json",
            "holdfast plan --exit-code         # for CI: exits with 6 if there are changes",
        ),
    ),
    "status": Verb(
        LOOK,
        "The state and role of every member.",
        ("holdfast status", "holdfast status --watch", "holdfast status -o json"),
    ),
    "diagnose": Verb(
        LOOK,
        "Explain current problems and the last outage, with its effects on customers.",
        ("holdfast diagnose", "holdfast diagnose --at '2026-12-18 03:04'"),
    ),
    "runbook": Verb(
        LOOK,
        "Troubleshooting: what to do about a symptom, an alert or a warning.",
        (
            "holdfast runbook",
            "holdfast runbook HostDown",
            "holdfast runbook disk full",
            "holdfast runbook --html >runbook.html",
        ),
    ),
    "logs": Verb(
        LOOK,
        "Search the log lines of all hosts, or follow them.",
        (
            "holdfast logs timeout                 # the newest lines with this word",
            "holdfast logs --app shop --since 1h --level error",
            "holdfast logs --follow --host a",
        ),
    ),
    "show": Verb(LOOK, "The design document, topology, configuration, history and web console."),
    "show design": Verb(
        FIRST_STEPS,
        "Write the design document: the servers, their price, and the effects of failures.",
        ("holdfast show design cluster.html", "holdfast show design | less"),
    ),
    "show topology": Verb(
        LOOK,
        "Hosts, members and who talks to whom.",
        (
            "holdfast show topology",
            "holdfast show topology --live --svg cluster.svg",
            "holdfast show topology --svg - >cluster.svg",
        ),
    ),
    "show config": Verb(
        FIRST_STEPS,
        "Write all generated configuration files into a folder.",
        ("holdfast show config /tmp/files",),
    ),
    "show history": Verb(
        LOOK, "Who did what to the cluster, and when.", ("holdfast show history", "holdfast show history 3f9c2a")
    ),
    "show console": Verb(LOOK, "Open the web console.", ("holdfast show console",)),
    "show schema": Verb(
        FIRST_STEPS,
        "The JSON Schema of cluster.yaml, for editors.",
        ("holdfast show schema >cluster.schema.json",),
    ),
    "show version": Verb(FIRST_STEPS, "The version.", ("holdfast show version", "holdfast --version")),
    "alert": Verb(LOOK, "List the firing alerts, or send a test alert."),
    "alert list": Verb(
        LOOK,
        "List the firing alerts, and what to do about them.",
        ("holdfast alert list", "holdfast alert list -o json"),
    ),
    "alert test": Verb(LOOK, "Send a test alert.", ("holdfast alert test",)),
    "mail": Verb(LOOK, "Send a test mail, or manage undelivered mail."),
    "mail test": Verb(LOOK, "Send a test mail from each host.", ("holdfast mail test me@example.org",)),
    "mail list": Verb(
        LOOK,
        "List undelivered mail, and why it was not sent.",
        ("holdfast mail list", "holdfast mail list --app shop"),
    ),
    "mail show": Verb(LOOK, "Print a queued mail.", ("holdfast mail show 1xitWZ-0000000001f-3F9r",)),
    "mail retry": Verb(
        CHANGE, "Retry undelivered mail.", ("holdfast mail retry", "holdfast mail retry --app shop --held")
    ),
    "mail drop": Verb(CHANGE, "Delete undelivered mail.", ("holdfast mail drop --app shop --held",)),
    "backup": Verb(LOOK, "List, check, take and test backups."),
    "backup list": Verb(
        LOOK,
        "List the backups, and the time range that can be restored.",
        ("holdfast backup list", "holdfast backup list -o json"),
    ),
    "backup check": Verb(
        LOOK,
        "Check the backups: exit code 0 if all is well, else 3.",
        ("holdfast backup check",),
    ),
    "backup run": Verb(CHANGE, "Take a full backup to every repository now.", ("holdfast backup run",)),
    "backup prove": Verb(CHANGE, "Test a backup by restoring it to a temporary copy.", ("holdfast backup prove",)),
    "apply": Verb(
        CHANGE,
        "Make the servers match the cluster file.",
        (
            "holdfast apply",
            "holdfast apply --without c    # skip the broken host c",
            "holdfast apply today.json     # a plan saved by plan --out",
        ),
    ),
    "release": Verb(
        CHANGE,
        "Deploy a new release of the application, host by host.",
        ("holdfast release", "holdfast release --app news", "holdfast release rollback --app news"),
    ),
    "release rollback": Verb(CHANGE, "Roll back to the previous release.", ("holdfast release rollback",)),
    "app": Verb(CHANGE, "Run commands in an application, restart it, or move its data in and out."),
    "app run": Verb(
        CHANGE,
        "Run a command with an application's files, environment and user.",
        ("holdfast app run -- python manage.py createsuperuser --noinput", "holdfast app run --app shop -- env"),
    ),
    "app restart": Verb(
        CHANGE,
        "Restart an application, or another layer, host by host.",
        ("holdfast app restart", "holdfast app restart --app news", "holdfast app restart --layer cache"),
    ),
    "app maintenance": Verb(
        CHANGE,
        "Turn the maintenance page on or off.",
        ('holdfast app maintenance on --message "Back at 14:00"', "holdfast app maintenance off --app blog"),
    ),
    "app purge": Verb(
        CHANGE,
        "Withdraw files and pages from the edge's caches.",
        ("holdfast app purge /static/debug.js", "holdfast app purge --app blog"),
    ),
    "app tunnel": Verb(
        LOOK,
        "Connect a local program to an application's database or cache.",
        (
            "holdfast app tunnel database                  # prints an address for any tool",
            """holdfast app tunnel database -- sh -c 'psql "$DATABASE_URL" <dump.sql'""",
        ),
    ),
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
    "app export": Verb(
        LOOK,
        "Download an application's database and files, in portable formats.",
        ("holdfast app export out", "holdfast app export out --app blog"),
    ),
    "staging": Verb(CHANGE, "Try updates on a copy of an application that has the real data."),
    "staging create": Verb(
        CHANGE,
        "Create a staging copy of an application and its data, under another domain.",
        ("holdfast staging create", "holdfast staging create --app blog --name try.example.org"),
    ),
    "staging login": Verb(LOOK, "The copy's address and password.", ("holdfast staging login",)),
    "staging status": Verb(LOOK, "Which files were changed on the copy.", ("holdfast staging status",)),
    "staging update": Verb(
        CHANGE,
        "Update WordPress, its plugins and themes on the copy.",
        ("holdfast staging update", "holdfast staging update contact-form-7    # only this plugin"),
    ),
    "staging run": Verb(CHANGE, "Run a command on the copy.", ("holdfast staging run -- php artisan migrate",)),
    "staging promote": Verb(
        CHANGE,
        "Release the code that was changed on the copy.",
        ("holdfast staging promote", "holdfast staging promote wp-content/plugins/contact-form-7"),
    ),
    "staging remove": Verb(CHANGE, "Remove the copy and its data.", ("holdfast staging remove",)),
    "host": Verb(CHANGE, "Run commands on servers, patch them, or replace them."),
    "host exec": Verb(
        CHANGE,
        "Run a command on one host, on all hosts, or on the hosts with a given role.",
        (
            "holdfast host exec leader -- df -h /var/lib",
            "holdfast host exec all -- uptime",
            "holdfast host exec database -- sh -c 'journalctl -p err | tail -3'",
        ),
    ),
    "host patch": Verb(
        CHANGE,
        "Install updates host by host, with restarts and reboots.",
        (
            "holdfast host patch --check",
            "holdfast host patch",
            "holdfast host patch --all",
            "holdfast host patch openssl libssl3t64",
            "holdfast host patch --rollback",
        ),
    ),
    "host replace": Verb(
        CHANGE,
        "Replace a dead server, or rebuild one damaged member.",
        (
            "holdfast host replace b",
            "holdfast host replace b --host-key SHA256:… --yes",
            "holdfast host replace b --layer database    # rebuild only b's copy of the database",
            "holdfast host replace a b c       # all hosts are lost: databases come from their backups",
        ),
    ),
    "switchover": Verb(
        CHANGE,
        "Move the database or cache leader to another host.",
        ("holdfast switchover", "holdfast switchover --to b", "holdfast switchover --layer cache"),
    ),
    "site": Verb(CHANGE, "Switch to the second site, or back to the first."),
    "site switch": Verb(
        CHANGE,
        "Make the given site the one that takes writes.",
        ("holdfast site switch south", "holdfast site switch south --lost north"),
    ),
    "restore": Verb(
        CHANGE,
        "Point-in-time recovery of a database, a table or files.",
        (
            "holdfast restore --before-drop",
            "holdfast restore --to '2026-12-18 14:03:00'",
            "holdfast restore --undo               # back to the state before the restore",
            "holdfast restore --before-drop --table orders   # one table, into the running database",
            "holdfast restore --before-drop --beside         # a separate copy to inspect",
            "holdfast restore --layer app --to '2026-12-18 14:03:00' --missing   # files that were deleted",
        ),
    ),
    "secret": Verb(CHANGE, "Manage applications' secrets, rotate keys, or print the recovery key."),
    "secret set": Verb(
        CHANGE,
        "Give an application a secret environment variable.",
        ("holdfast secret set STRIPE_KEY", "holdfast secret set STRIPE_KEY --app shop <key.txt"),
    ),
    "secret list": Verb(LOOK, "The names of each application's secrets.", ("holdfast secret list",)),
    "secret remove": Verb(CHANGE, "Remove a secret variable.", ("holdfast secret remove STRIPE_KEY",)),
    "secret rotate": Verb(
        CHANGE,
        "Replace passwords, certificates and keys while the cluster stays online.",
        ("holdfast secret rotate", "holdfast secret rotate --keep-recovery-key -y    # in a CI job"),
    ),
    "secret recovery-key": Verb(
        CHANGE, "Print the recovery key, to be kept on paper.", ("holdfast secret recovery-key",)
    ),
    "join": Verb(
        CHANGE,
        "Fetch the cluster's state, on a new computer or after a colleague's change.",
        ("holdfast join", "HOLDFAST_RECOVERY_KEY=… holdfast join && holdfast apply -y    # in a CI job"),
    ),
    "remove": Verb(CHANGE, "Uninstall the cluster from its servers, but keep the data.", ("holdfast remove",)),
    "lab": Verb(TRY_OUT, "Run a test machine for each host of the cluster file, on this computer."),
    "lab up": Verb(
        TRY_OUT,
        "Make and start the machines.",
        (
            "sudo holdfast lab up",
            "sudo holdfast lab up --bare              # apply installs everything, as on new servers",
            "sudo holdfast lab up --network routed    # simulate a cloud's network; you are outside it",
        ),
    ),
    "lab copy": Verb(
        TRY_OUT, "Write a copy of a production cluster file, adapted for a lab.", ("holdfast lab copy ../trial",)
    ),
    "lab down": Verb(TRY_OUT, "Remove the machines and every trace of them.", ("sudo holdfast lab down",)),
    "lab status": Verb(TRY_OUT, "Which machines are on.", ("sudo holdfast lab status",)),
    "lab shell": Verb(
        TRY_OUT,
        "Enter a machine as root, without SSH.",
        ("sudo holdfast lab shell a", "sudo holdfast lab shell a -- journalctl -b"),
    ),
    "lab outside": Verb(
        TRY_OUT,
        "Open a shell on the outside network of a lab that simulates a provider.",
        ("sudo holdfast lab outside", "sudo holdfast lab outside -- holdfast apply"),
    ),
    "lab heal": Verb(TRY_OUT, "Undo every fault that a drill left active.", ("sudo holdfast lab heal",)),
    "lab power": Verb(TRY_OUT, "Switch machines off or on."),
    "lab power off": Verb(TRY_OUT, "Cut the power of machines.", ("sudo holdfast lab power off a b",)),
    "lab power on": Verb(TRY_OUT, "Switch machines on again.", ("sudo holdfast lab power on a b",)),
    "lab demo": Verb(
        TRY_OUT, "Set up a lab cluster, cut the leader's power, and show what clients saw.", ("holdfast lab demo",)
    ),
    "drill": Verb(TRY_OUT, "Put the cluster through failures or load, and count what clients lose."),
    "drill list": Verb(TRY_OUT, "List the drills that can run on this cluster.", ("holdfast drill list",)),
    "drill run": Verb(
        TRY_OUT,
        "Run one drill.",
        ("holdfast drill run leader-crash", "holdfast drill run leader-crash --seed 1 -o json"),
    ),
    "drill prove": Verb(
        TRY_OUT,
        "Run a suite of drills and write the report.",
        (
            "holdfast drill prove",
            "holdfast drill prove --full",
            "holdfast drill prove --only leader-crash --only switchover",
        ),
    ),
    "drill load": Verb(
        TRY_OUT,
        "How many visitors the cluster can serve, and where the bottleneck is.",
        (
            "holdfast drill load",
            "holdfast drill load --failures",
            "holdfast drill load --app news --page / --page /search?q=tea",
            "holdfast drill load --rate 10 --for 120",
        ),
    ),
}
