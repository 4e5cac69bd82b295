"""The verbs of ``sextant compose``. Each declares its flags beside its code, in ``compose.commands``."""

from typing import Any

import click

from sextant._tools.cli.compose.parameters import parameters_of
from sextant._tools.cli.compose.parsing import ComposeGroup, Verb
from sextant._tools.cli.conventions.help_command import complete_command
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.compose import commands
from sextant._tools.compose.output import VERSION
from sextant._tools.compose.settings import Settings

_FILE_NAMES, _ONLY_CANDIDATES = ":0", ":4"
"""Cobra's directives for what a shell offers."""
_FORMAT_JSON = {"format": "json"}
_VERBS = (
    Verb(
        "up",
        "Build what is missing, start services, and follow their output.",
        lambda: commands.up.UP,
        examples=["up -d", "up --build --wait web"],
    ),
    Verb(
        "down",
        "Stop and remove services. Volumes stay.",
        lambda: commands.removing.DOWN,
        examples=["down", "down -v --remove-orphans"],
    ),
    Verb(
        "run",
        "Run a command once, in a new container of a service.",
        lambda: commands.run.RUN,
        examples=["run --rm web python manage.py migrate"],
    ),
    Verb(
        "exec",
        "Run a command in a service's running container.",
        lambda: commands.execute.EXEC,
        examples=["exec db psql -U postgres"],
    ),
    Verb("logs", "Print the output of services.", lambda: commands.logs.LOGS, examples=["logs -f --tail 20 web"]),
    Verb(
        "ps",
        "List the project's containers.",
        lambda: commands.ps.PS,
        examples=["ps", "ps -a -o json"],
        json_flags=_FORMAT_JSON,
    ),
    Verb("ls", "List the running projects.", lambda: commands.projects.LS, examples=["ls -a"], json_flags=_FORMAT_JSON),
    Verb(
        "create",
        "Build what is missing, and create containers for 'start'.",
        lambda: commands.up.CREATE,
        examples=["create web"],
    ),
    Verb("start", "Start stopped services.", lambda: commands.lifecycle.START, examples=["start web"]),
    Verb(
        "stop",
        "Stop services, and keep their logs.",
        lambda: commands.lifecycle.STOP,
        examples=["stop", "stop -t 30 db"],
    ),
    Verb("restart", "Restart services.", lambda: commands.lifecycle.RESTART, examples=["restart web"]),
    Verb("kill", "Send a signal to services.", lambda: commands.lifecycle.KILL, examples=["kill -s SIGHUP web"]),
    Verb("rm", "Remove stopped services.", lambda: commands.removing.RM, examples=["rm --stop --force worker"]),
    Verb(
        "build",
        "Build the images of services.",
        lambda: commands.build.BUILD,
        examples=["build", "build --no-cache web"],
    ),
    Verb("pull", "Pull the images of services.", lambda: commands.pull.PULL, examples=["pull db"]),
    Verb(
        "cp",
        "Copy files to or from SERVICE:PATH. The other side is a path, or - for a tar stream.",
        lambda: commands.copying.CP,
        examples=["cp db:/tmp/dump.sql .", "cp seed.sql db:/tmp"],
    ),
    Verb(
        "port",
        "Print the address at which a port is published.",
        lambda: commands.listing.PORT,
        examples=["port web 8000"],
    ),
    Verb("scale", "Set the number of services' replicas.", lambda: commands.up.SCALE, examples=["scale worker=3"]),
    Verb("pause", "Freeze the processes of services.", lambda: commands.lifecycle.PAUSE, examples=["pause worker"]),
    Verb("unpause", "Let paused services go on.", lambda: commands.lifecycle.UNPAUSE, examples=["unpause worker"]),
    Verb("top", "List the processes of services.", lambda: commands.listing.TOP, examples=["top web"]),
    Verb(
        "events",
        "Follow the events of containers.",
        lambda: commands.events.EVENTS,
        examples=["events -o json web"],
        json_flags={"json": True},
    ),
    Verb(
        "stats",
        "Show what containers use of CPU, memory, network and disk.",
        lambda: commands.stats.STATS,
        examples=["stats --no-stream"],
        json_flags=_FORMAT_JSON,
    ),
    Verb(
        "images",
        "List the images of the project's containers.",
        lambda: commands.images.IMAGES,
        examples=["images"],
        json_flags=_FORMAT_JSON,
    ),
    Verb(
        "volumes",
        "List the project's volumes.",
        lambda: commands.listing.VOLUMES,
        examples=["volumes db"],
        json_flags=_FORMAT_JSON,
    ),
    Verb(
        "attach",
        "Connect the terminal to a service's main process.",
        lambda: commands.execute.ATTACH,
        examples=["attach web"],
    ),
    Verb(
        "wait",
        "Wait until services have ended, and exit with the last one's code.",
        lambda: commands.events.WAIT,
        examples=["wait tests"],
    ),
    Verb(
        "export",
        "Write a container's files as a tar archive.",
        lambda: commands.copying.EXPORT,
        examples=["export -o web.tar web"],
    ),
    Verb(
        "commit",
        "Make an image of a container's files.",
        lambda: commands.images.COMMIT,
        examples=["commit web shop-web:debug"],
    ),
    Verb("push", "Push the built images of services.", lambda: commands.images.PUSH, examples=["push web"]),
    Verb(
        "config",
        "Print the Compose files merged, with their variables filled in.",
        lambda: commands.config.CONFIG,
        examples=["config --services", "config --format json"],
    ),
    Verb(
        "watch",
        "Start services, and sync or rebuild them as their files change.",
        lambda: commands.up.WATCH,
        details="It moves the project from containers to Kubernetes workloads if a built service has no watch rules, "
        "or has sync rules and privileges that need an approval. Volumes stay. --no-up keeps the containers.",
        examples=["watch web"],
    ),
    Verb(
        "version",
        "Print the version.",
        lambda: commands.config.VERSION_COMMAND,
        examples=["version --short"],
        json_flags=_FORMAT_JSON,
    ),
)


def default_settings() -> Settings:
    """Return the settings of a ``compose`` without flags, which are those that variables give."""
    return Settings(**compose.make_context("compose", ["ps"]).params)


@click.group(cls=ComposeGroup, commands=_VERBS, params=parameters_of(Settings))
@data_dir_option
@click.version_option(VERSION, "-v", "--version", message="Docker Compose version %(version)s")
@click.pass_context
def compose(context: click.Context, /, **settings: Any) -> None:
    """Run this folder's project with Docker Compose's commands.

    It uses this machine's cluster, whatever the kubeconfig says, and starts it if needed. A folder without a Compose
    file is read as by 'dev'. A symbolic link named docker-compose runs this command, also as a plug-in of docker.

    Services usually run as Docker's containers. A project that has Kubernetes workloads, as after 'dev' or 'watch',
    stays on them until "compose --profile '*' down".

    \b
    Examples:
      sextant compose up -d
      sextant compose run --rm web python manage.py migrate
      sextant compose exec db psql -U postgres
      sextant compose down
    """
    if settings["verbose"]:
        import logging

        logging.basicConfig(level=logging.DEBUG)
    context.obj = Settings(**settings)


@compose.command("help", hidden=True)
@click.argument("verb", required=False, shell_complete=complete_command)
@click.pass_context
def _help(context: click.Context, verb: str | None) -> None:
    """Print the help of a command, as its --help does."""
    assert context.parent is not None, "it is the group's"
    if verb is None:
        click.echo(context.parent.get_help())
        return
    name, command, _ = compose.resolve_command(context.parent, [verb])
    assert command is not None, "an unknown verb has been refused"
    click.echo(click.Context(command, context.parent, name).get_help())


@compose.command("__complete", hidden=True, add_help_option=False, context_settings={"ignore_unknown_options": True})
@click.argument("words", nargs=-1, required=True, type=click.UNPROCESSED)
def _complete(words: tuple[str, ...]) -> None:
    """Answer the question by which Docker's shell completion asks a plug-in, in the protocol of Cobra."""
    from click.shell_completion import ShellComplete

    *typed, incomplete = words
    if typed[:1] == ["compose"]:
        del typed[0]
    items = ShellComplete(compose, {}, "compose", "").get_completions(typed, incomplete)
    candidates = [item.value for item in items if item.type == "plain"]
    print(*candidates, _ONLY_CANDIDATES if candidates else _FILE_NAMES, sep="\n")


@compose.command("docker-cli-plugin-metadata", hidden=True)
def _plugin_metadata() -> None:
    """Answer the question by which the Docker CLI recognizes a plug-in."""
    import json

    summary = "Compose projects on Sextant"
    print(json.dumps({"SchemaVersion": "0.1.0", "Vendor": "Sextant", "Version": VERSION, "ShortDescription": summary}))
