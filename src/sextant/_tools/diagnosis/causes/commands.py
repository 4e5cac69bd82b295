"""A command needs a shell that it does not get, or leaves nothing running in the foreground."""

import re
from collections.abc import Iterator

from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.known_images import BASE_IMAGES, known_image
from sextant._tools.diagnosis.rules.failures import Failure, log_lines

_BACKGROUND = re.compile(
    r"(?:^|-c |&& |; )(nginx|service \S+ (?:re)?start|/etc/init\.d/\S+ start|apache2?ctl (?:-k )?start|crond?"
    r"|(?:npx )?(?:pm2|forever) start [\w./-]+|pg_ctl [^&;]{0,200}start)$"
    r"|\s(--daemon|--daemonize yes|--detach|--fork)(?: [^&;]*)?$|[^&](&)$"
)
_PROMPT = re.compile(r"(/usr)?(/bin/)?((ba|a|z)?sh|python3?|node|irb)")
_NODE_COMMAND = re.compile(r"(node|npm|npx|yarn|pnpm) (?!.*(&|pm2|forever|daemon))")
_SERVER_START = re.compile(r"(?i)\blistening (on|at)\b")
_TASK = re.compile(
    r"(?i)migrat|seed|init|setup|bootstrap|prepare|ch(own|mod)|build|install|test|job|task|fixture|creat|collect|backup"
)


def has_base_image(app: App) -> bool:
    """Whether it runs a distribution's, a language's or a web server's image, which has no application."""
    name = app.container.image_name
    return not app.is_built and (name in BASE_IMAGES or known_image(name).port == 80)


def is_finished_task(app: App | None) -> bool:
    """Whether the app has exited with code 0, and its name or command shows it to be a one-off task."""
    if not app or app.is_stopped or app.container.terminated.get("exitCode") != 0:
        return False
    return bool(_TASK.search(" ".join((str(app), *app.words[-2:])))) and not why_it_ends(app)


def why_it_ends(app: App) -> str:
    """Return why a command has ended with code 0, if that shows."""
    command = " ".join(app.words).strip()
    spec = app.container.spec
    lines = log_lines(app)
    if app.container.last_exit.get("exitCode") != 0:
        return ""
    if background := _BACKGROUND.search(command):
        return f"'{next(filter(None, background.groups()))}' puts the server in the background"
    for mount in app.mounts:
        if (file := app.snapshot.files.get(mount.host_path)) and file.daemonizes:
            return f"'daemonize yes' in {mount.source} puts the server in the background"
    if spec.get("stdin"):
        return ""
    if _PROMPT.fullmatch(command):
        return f"{command} alone reads its input, which is closed without stdin_open: true"
    if not (command or lines) and not app.is_built and app.container.image_name in BASE_IMAGES:
        return "it has no command, and the image's own is a prompt, which ends without stdin_open: true"
    last = next((line for line in reversed(lines) if line.strip()), "")
    # A Node.js server's socket would keep it alive, so it has chosen to exit.
    if "Starting the development server" in last or _SERVER_START.search(last):
        is_node = _NODE_COMMAND.match(command) or (not command and any(line.startswith("> ") for line in lines))
        if is_node:
            return "its server ended without a word, probably because its input is closed without stdin_open: true"
    return ""


def misread(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain a first word that only a shell understands, or that is passed to an entrypoint as an argument."""
    first = next(iter(app.words), "")
    if first and failure.names(first) and failure.says("not found|no such file|cannot find module"):
        step = f'Write sh -c "…" around the whole command line in {app.file}.'
        if " " in first:
            yield failure.finding("its whole command line is one list item, and is taken for a program's name", step)
        if re.fullmatch(r"cd|source|export|\w+=.*", first):
            yield failure.finding("its command begins with a shell's syntax, but no shell runs it", step)
    refusal = r"(unknown|no such|unrecognized|unexpected|invalid) (sub)?(command|arguments?|choice)|can't open file"
    first = next(iter(app.container.spec.get("args") or ()), "")
    is_program = _PROMPT.fullmatch(first) or first in ("npm", "celery", app.container.image_name)
    is_refused = failure.says(rf"({refusal})\W+([\w/]*/)?{re.escape(first)}(?![\w.-])")
    if is_program and is_refused and (app.state or not app.container.spec.get("command")):
        cause = f"its command is appended to the image's ENTRYPOINT, which gets {first} as an argument"
        yield failure.finding(
            cause, f"Pass only the arguments, or set {app.worded('entrypoint', 'command')} in {app.file}."
        )


def absent_program(app: App, failure: Failure) -> Iterator[Finding]:
    missing = failure.says(r"(?:sh|\d|exec): ([a-z][\w-]+): (?:command )?not found$")
    if not missing or app.container.last_exit.get("exitCode") != 127:
        return
    if missing[1] in ("source", "function", "declare", "pushd"):
        yield failure.finding(f"{missing[1]} is a word of bash, but sh runs it", "Run the command with bash.")
    cause = f"it runs {missing[1]}, which is not installed in its image or not on its PATH"
    yield failure.finding(cause, "Add it to the Dockerfile or to the packages that this installs, and build again.")
