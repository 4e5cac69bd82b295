"""``sextant pipeline``: the task catalogue and the logs of Tekton runs."""

import json
from importlib import resources
from typing import TYPE_CHECKING

import click

from sextant.cli.options import Connection, connection_options
from sextant.foundation import exit_codes

if TYPE_CHECKING:
    from sextant.cli.kubectl.session import Session


@click.group()
def pipeline() -> None:
    """Print the catalogue of tasks, and follow a run's logs.

    \b
    Example:
      sextant pipeline logs taskrun/build
    """


@pipeline.command()
@click.option(
    "--image", required=True, metavar="NAME", help="The steps' image, which needs sh, git, sextant, ruff and pytest."
)
def catalogue(image: str) -> None:
    """Print Tasks that fetch, lint, test, build, make SBOMs, sign, verify and deploy, for 'sextant apply -f -'."""
    from sextant.images.oci.reference import parse_reference

    text = resources.files("sextant.addons.pipelines").joinpath("catalogue.yaml").read_text()
    click.echo(text.replace("TOOLS", json.dumps(str(parse_reference(image)))), nl=False)


@pipeline.command()
@click.argument("run", metavar="PIPELINERUN | taskrun/NAME")
@connection_options
def logs(run: str, connection: Connection) -> int:
    """Print the logs of all steps until the run has ended; fails if the run does."""
    from sextant.addons.pipelines.logs import LogFollower
    from sextant.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
    from sextant.addons.pipelines.model.runs import condition_of, has_succeeded
    from sextant.cli.kubectl import session

    kind, _, name = run.rpartition("/")
    kinds = {"": PIPELINERUNS, "pr": PIPELINERUNS, "pipelinerun": PIPELINERUNS, "tr": TASKRUNS, "taskrun": TASKRUNS}
    if (resource := kinds.get(kind.lower().partition(".")[0].removesuffix("s"))) is None:
        raise click.UsageError(f"{kind!r} is neither pipelinerun nor taskrun")

    async def follow(opened: "Session") -> int:
        ended = await LogFollower(opened.client, opened.namespace, click.echo).follow(resource, name)
        click.echo("{reason}: {message}".format_map(condition_of(ended)), err=True)
        return exit_codes.OK if has_succeeded(ended) else exit_codes.FAILURE

    return session.run(connection, follow)
