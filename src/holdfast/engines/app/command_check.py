"""Find mistakes in the commands and schedules of an application."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from holdfast.common.finding import Finding
from holdfast.config.fields import duration_seconds, quote_input
from holdfast.config.spec import Layer
from holdfast.config.validation.command_checks import command_findings, script_findings
from holdfast.engines.app.spec import AppOptions, listen_port_of


class _Mistake(NamedTuple):
    """A command is a mistake if it contains ``command_pattern`` and its option's name matches ``option_pattern``."""

    option_pattern: str
    command_pattern: str
    harm: str
    remedy: str


_MISTAKES = (
    _Mistake(
        "command|workers.*",
        r" --(daemon|daemonize|detach)( |$)|^(pm2|forever) start(?!.*--no-daemon)|gunicorn .*(?<= )-D( |$)| &$",
        "the program goes into the background, so systemd stops and restarts it endlessly",
        "run it in the foreground",
    ),
    _Mistake(
        "command",
        r"manage\.py runserver|\bflask (.* )?run\b|artisan serve|\bphp -S"
        r"|(npm run|yarn|next) dev\b|nodemon| --reload\b",
        "this server is meant for development, not for visitors",
        "use the production server of your framework: docs/how-to/another-app.md",
    ),
    _Mistake(
        "command",
        r" (-b|-H|--bind|--host|--listen|--http)[ =](tcp://)?(127\.0\.0\.1|localhost|unix:)",
        "the edge cannot reach a program that listens on localhost or a Unix socket",
        "have it listen on 0.0.0.0",
    ),
    _Mistake(
        "before_release|command",
        r"migrate(:| )(fresh|refresh|reset)|db:(drop|reset|wipe|schema:load)|manage\.py flush|--force-reset|dropdb ",
        "this empties the database, at every release",
        "use the command that only applies new migrations",
    ),
    _Mistake(
        "command|workers.*",
        r"^(/\S+/)?(true|false|echo .*|(ba)?sh|node|php|python3?)$",
        "this command exits at once, and is restarted endlessly",
        "use a command that keeps running",
    ),
    _Mistake(
        "before_release",
        r"migrat.*(\|\| *(true|:|exit 0)|[^&]&)\s*$",
        "a release goes live even if its migration fails",
        "make the command exit with the migration's exit code",
    ),
    _Mistake(
        "before_release|command",
        r"\brm -\w*r\w* /(var/lib/app(-[\w-]+)?/?)?\*?( |$)",
        "this deletes all of the application's files",
        "name only the folder to delete",
    ),
    _Mistake(
        ".*",
        r"(curl|wget) [^|]*http://[^|]*\| *(ba)?sh\b",
        "anyone on the network path can modify this script",
        "put the script into the source",
    ),
    _Mistake(
        "build.*",
        r"(manage\.py|artisan) migrate|db:migrate|alembic upgrade|migrate deploy",
        "a build cannot reach the database",
        "move the migration to `before_release`",
    ),
)
_MISTAKES_OUTSIDE_CONTAINERS = (
    _Mistake(
        ".*",
        r"(^|&& |; )(/\S+/)?(sudo|su|systemctl|service|docker(-compose)?|podman"
        r"|apt(-get)?( -y)? (install|update)) ",
        "this needs root, which the application's commands do not have",
        "run the program directly; list Debian packages under `packages`, or use a container with `image`",
    ),
    _Mistake(
        ".*",
        r"^(\S+ )?/(home|root|Users)/",
        "the application cannot see home folders",
        "put the program into the application's source",
    ),
)
# A `longest_lock` above this many seconds is reported.
_LOCK_MAX_S = 600
# Captures the port number in a server's command line.
_PORT = re.compile(r" (?:--port[ =]|(?:-b|--bind|--listen|--http)[ =]\S*:|http\.server )(\d+)\b")
# The task schedulers of Celery and Laravel.
_SCHEDULER = re.compile(r"celery .*(?<= )(beat|--beat|-B)( |$)|artisan schedule:work")


def _field_pattern(number: str) -> str:
    """Return the pattern of one field of a systemd calendar event: ``*``, or a list of numbers and ranges with steps.

    ``number`` is the pattern of one valid number in that field.
    """
    item = rf"({number})(\.\.({number}))?(/0*[1-9]\d*)?"
    return rf"(\*|{item}(,{item})*)"


# The calendar events of systemd.time(7).
_DAY = "(mon(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|fri(day)?|sat(urday)?|sun(day)?)"
_DATE = (
    f"({_field_pattern('[0-9]{2,4}')}-)?{_field_pattern('0?[1-9]|1[0-2]')}"
    f"[-~]{_field_pattern('0?[1-9]|[12][0-9]|3[01]')}"
)
_TIME = f"{_field_pattern('[01]?[0-9]|2[0-3]')}(:{_field_pattern('[0-5]?[0-9]')}){{1,2}}"
_CALENDAR = re.compile(
    r"((minute|hour|dai|week|month|quarter|year|(semi-?)?annual)ly "
    rf"|({_DAY}((,|\.\.|-){_DAY})*,? )?({_DATE} )?({_TIME} )?)((UTC|GMT|[CEMW]ET|[a-z]+/\S+) )?",
    re.IGNORECASE,
)
# systemd accepts these dates, but they never occur.
_NO_SUCH_DAY = re.compile(r"(^|[ -])(0?2-3[01]|(0?[469]|11)-31)( |$)")


def commands_by_option(options: AppOptions) -> dict[str, str]:
    """Return the commands of the web server, workers and jobs, keyed by their option."""
    by_option = {f"workers.{name}.command": worker.command for name, worker in options.workers.items()}
    by_option |= {f"schedule.{name}.command": job.command for name, job in options.schedule.items()}
    return {"command": options.command} | by_option


def command_weaknesses(layer: Layer) -> Iterator[Finding]:
    """Yield findings for commands that will fail or do harm, and for jobs that will never run."""
    options, prefix = AppOptions.of(layer), f"layers.{layer.name}"
    scripts = {f"build.{index}": script for index, script in enumerate(options.build)}
    scripts["before_release"] = options.before_release
    mistakes = _MISTAKES if options.image else (*_MISTAKES, *_MISTAKES_OUTSIDE_CONTAINERS)
    for option, command in (commands_by_option(options) | scripts).items():
        find_problems = script_findings if option in scripts else command_findings
        yield from find_problems(command, f"{prefix}.{option}")
        for option_pattern, command_pattern, harm, remedy in mistakes:
            if re.fullmatch(option_pattern, option) and re.search(command_pattern, command):
                yield Finding(harm, f"{prefix}.{option}", remedy)
    if (ports := _PORT.findall(options.command)) and str(listen_port_of(layer)) not in ports:
        message = f"the command listens on port {ports[0]}, but requests go to {listen_port_of(layer)}"
        yield Finding(message, f"{prefix}.command", f"have it listen on {listen_port_of(layer)}")
    if duration_seconds(options.longest_lock) > _LOCK_MAX_S:
        message = f"a migration may block all customers for {options.longest_lock}"
        yield Finding(message, f"{prefix}.longest_lock", "remove `longest_lock` once the long migration is done")
    for name, worker in options.workers.items():
        if _SCHEDULER.search(worker.command) and not worker.single and len(layer.hosts) > 1:
            message = f"every host runs this scheduler, so each task is started {len(layer.hosts)} times"
            yield Finding(message, f"{prefix}.workers.{name}", "add `single: true`")
    for name, job in options.schedule.items():
        location = f"{prefix}.schedule.{name}.at"
        # `_CALENDAR` expects exactly one space after each word, including the last.
        if not _CALENDAR.fullmatch(" ".join(job.at.split()) + " "):
            message = f"systemd does not understand the time {quote_input(job.at)}: the job would never run"
            yield Finding(message, location, 'write a time such as "03:00", "Mon 08:00" or "*:0/15"')
        elif _NO_SUCH_DAY.search(job.at):
            message = "that month has no such day: the job would never run"
            yield Finding(message, location, 'for the last day of a month, write ~1, as in "02~1"')
