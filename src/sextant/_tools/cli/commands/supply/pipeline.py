"""``sextant pipeline``: pipelines for projects, the task catalogue, and the logs of Tekton runs."""

import json
import os
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import click
from click.core import ParameterSource

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.options import Connection, connection_options
from sextant._tools.cli.output import show
from sextant._tools.cli.trust import take_trust, trust_options

if TYPE_CHECKING:
    from sextant._tools.cli.kubectl.session import Session

_FORGES = click.Choice(["github", "gitlab", "gitea"])
_DIRECTORY = click.Path(path_type=Path, exists=True, file_okay=False)
_MAX_TOKEN_BYTES = 1 << 16


def _read_token(_context: click.Context, _option: click.Parameter, file: BinaryIO | None) -> str:
    if file is None:
        return ""
    data = file.read(_MAX_TOKEN_BYTES + 1)
    token = data.decode(json.detect_encoding(data), "surrogateescape").strip()
    if not token or not token.isprintable() or len(data) > _MAX_TOKEN_BYTES:
        raise click.BadParameter("the file must hold one line, with the token")
    return token


@click.group(cls=Group)
def pipeline() -> None:
    """Set a project's pipeline up, print the catalogue of tasks, and follow a run's logs.

    \b
    Examples:
      sextant pipeline init
      sextant pipeline logs taskrun/build
    """


@pipeline.command()
@click.option(
    "--image",
    required=True,
    metavar="NAME",
    help="The steps' image, with sh, git, sextant and each task's tools, such as python3, ruff, pip, go or buildah.",
)
def catalogue(image: str) -> None:
    """Print Tasks that fetch, lint, test, build, make SBOMs, sign, verify and deploy, for 'sextant apply -f -'.

    \b
    Examples:
      sextant pipeline catalogue --image localhost:5000/tools:1 | sextant apply -f -
    """
    from sextant._cluster.addons.pipelines.catalogue import catalogue_text

    click.echo(catalogue_text(image), nl=False)


@pipeline.command()
@click.argument("directory", type=_DIRECTORY, default=".")
@click.option("--name", default="", help="The name of the pipeline and the application; by default the repository's.")
@click.option("--url", default="", help="Where the cluster fetches the repository; by default the remote origin.")
@click.option("--branch", default="", help="The branch whose commits are deployed; by default the current one.")
@click.option(
    "--trigger",
    type=click.Choice(["poll", "github", "gitlab", "gitea"]),
    default="poll",
    show_default=True,
    help="Poll the repository, or take this host's webhooks.",
)
@click.option("--commit-status", type=_FORGES, help="Set commit statuses on this kind of Git host.")
@click.option("--interval", default="1m", show_default=True, metavar="TIME", help="The time between polls.")
@click.option("--staging", default="staging", show_default=True, metavar="NAMESPACE", help="Where to deploy.")
@click.option(
    "--registry",
    default="",
    metavar="HOST",
    help="Where images go; by default the cluster's own registry, or localhost:5000 with --no-install.",
)
@click.option(
    "--dependency-proxy",
    default="",
    metavar="URL",
    help="A GOPROXY or a Python index; by default the local registry's, else this machine's or the public one.",
)
@click.option(
    "--tools-image", default="", metavar="NAME", help="The steps' image; by default built from this machine's programs."
)
@click.option(
    "--dockerfile/--no-dockerfile",
    "uses_dockerfile",
    default=None,
    help=(
        "Insist on the project's Dockerfile, or ignore it. By default it is used if its files and bases are there. "
        "A recipe always comes first."
    ),
)
@click.option("--package", default="", help="The Go program, such as ./cmd/server, if there are several.")
@click.option("--command", default="", help="What the container runs; by default what the project tells.")
@click.option("--port", type=click.IntRange(0, 65535), help="The application's port, also set as $PORT; 0 for none.")
@click.option(
    "--git-token-file",
    "git_token",
    type=click.File("rb"),
    callback=_read_token,
    help="A token, or USER:PASSWORD, that may read a private repository; - for standard input.",
)
@click.option(
    "--status-token-file",
    "status_token",
    type=click.File("rb"),
    callback=_read_token,
    help="A token that may set commit statuses.",
)
@click.option(
    "--require-tests/--allow-untested",
    default=True,
    help="Refuse a project whose tests the steps cannot run, or sign and deploy its commits untested.",
)
@click.option("--refresh-bases", "refreshes_bases", is_flag=True, help="Pull the Dockerfile's base images anew.")
@click.option("--force", is_flag=True, help="Overwrite the files, and build the steps' images again.")
@click.option("--reuse-flags", is_flag=True, help="Use the saved flags with --force too.")
@click.option("--install/--no-install", default=True, help="Set the cluster up too, or only write the files.")
@trust_options
@data_dir_option
@connection_options
def init(connection: Connection, install: bool, **options: Any) -> int:
    """Write and install the pipeline of a Python or Go project, which deploys one branch to staging.

    A commit is checked for its format, vetted, tested and built; init says which checks it leaves out or does not
    enforce. The image gets an SBOM and a signature and is verified; a server is then deployed. The files go to .tekton
    in the project's folder, which is DIRECTORY or lies below it; those that exist are kept. An object in pipeline.yaml
    or triggers.yaml is installed only if init itself writes that kind in that namespace. The flags that
    describe the pipeline are saved, as the defaults of the next init that keeps the files.

    \b
    Examples:
      sextant pipeline init --branch main --staging staging
    """
    import asyncio

    from sextant._tools.cli.kubectl import session
    from sextant._tools.dev.delivery.initialization import Options, initialize
    from sextant._tools.dev.delivery.tokens import Tokens

    options["trust"] = take_trust(options)
    options["tokens"] = Tokens(options.pop("git_token", ""), options.pop("status_token", ""))
    if not install and (options["tokens"] != Tokens() or options.get("refreshes_bases")):
        raise click.UsageError("tokens and --refresh-bases need a cluster: leave --no-install out")
    connection = _add_saved_flags(connection, options)

    async def with_cluster(opened: Session) -> int:
        await initialize(Options(**options), opened.namespace, opened.client, show)
        return exit_codes.OK

    if install:
        return session.run(connection, with_cluster)
    asyncio.run(initialize(Options(**options), connection.namespace or _context_namespace(connection), None, show))
    return exit_codes.OK


def _add_saved_flags(connection: Connection, options: dict[str, Any]) -> Connection:
    """Complete ``options`` with the flags of the last ``init``, and return the connection with its namespace."""
    import asyncio

    from sextant._tools.dev.delivery.planning import project_directory
    from sextant._tools.dev.delivery.saved_flags import SAVED, SavedFlags

    context = click.get_current_context()
    declared = {option.opts[0].removeprefix("--"): option for option in init.params if option.name in options}
    given = {"namespace": connection.namespace} if connection.namespace else {}
    for flag in SAVED & declared.keys():
        name = str(declared[flag].name)
        if context.get_parameter_source(name) == ParameterSource.COMMANDLINE:
            given[flag] = str(options[name])
    file = SavedFlags(project_directory(options["directory"]), options["trust"], options["data_dir"], show)
    is_asked_for = options.pop("reuse_flags", False)
    if options["force"] and not is_asked_for:
        file.note_dropped(given)
        options["flags_to_save"] = given
        return connection
    saved = asyncio.run(file.load(given, is_required=is_asked_for))
    if saved is None:
        return connection
    for flag in saved.keys() & declared.keys():
        options[str(declared[flag].name)] = declared[flag].type_cast_value(context, saved[flag])
    options["flags_to_save"] = saved | given
    return replace(connection, namespace=saved.get("namespace", connection.namespace))


def _context_namespace(connection: Connection) -> str:
    """Return the namespace of the kubeconfig's context, or ``default``. It needs no cluster and no credentials."""
    from sextant._shared.kube.client.kubeconfig import KubeconfigError, load
    from sextant._tools.cli.kubectl.session import kubeconfig_paths

    try:
        config = load(kubeconfig_paths(connection))
    except (KubeconfigError, OSError) as problem:
        show(f"warning: the files name the namespace default: {problem}", err=True)
        return "default"
    return str(config.contexts.get(connection.context or config.current_context, {}).get("namespace") or "default")


@pipeline.command()
@click.argument("directory", type=_DIRECTORY)
@click.argument("tools", nargs=-1)
@click.option("--target", type=click.Path(path_type=Path, resolve_path=True), required=True, help="Where to install.")
def dependencies(directory: Path, tools: tuple[str, ...], target: Path) -> None:
    """Install a Python project's dependencies, its test requirements and TOOLS, for the task python-run.

    \b
    Examples:
      sextant pipeline dependencies . ruff --target .deps
    """
    import asyncio

    from sextant._tools.dev.delivery.dependencies import install_dependencies

    asyncio.run(install_dependencies(directory, target, tools, partial(click.echo, err=True)))


@pipeline.command()
@click.option("--forge", type=_FORGES, required=True, help="The kind of Git host.")
@click.option("--url", required=True, help="The repository.")
@click.option("--commit", required=True, help="The commit's full id.")
@click.option("--state", required=True, help="Running, Succeeded, Completed, Failed or None.")
@click.option("--context", default="sextant", show_default=True, help="Tells this status from the commit's others.")
@click.option("--run", default="the run", help="The run's name, for the description.")
@click.option("--target-url", default="", help="Where the status links to.")
@click.option("--api", default="", metavar="URL", help="The API's root, if the repository's URL does not tell it.")
@click.option("--required", default="Succeeded", help="A task's status; Completed is a success only if it Succeeded.")
@click.option("--tolerated", default="", help="Statuses of tasks with onError: continue, whose failure is excused.")
def report(**fields: str) -> None:
    """Set a commit's status on its Git host, with the token in $FORGE_TOKEN. The task commit-status runs this.

    \b
    Examples:
      sextant pipeline report --forge gitea --url https://git.example/acme/shop --commit "$COMMIT" --state Succeeded
    """
    import asyncio

    from sextant._cluster.addons.pipelines.commit_status import CommitStatus

    asyncio.run(CommitStatus(**fields).report(os.environ.get("FORGE_TOKEN", "").strip()))
    show(f"reported {fields['state']} for {fields['commit']}")


@pipeline.command()
@click.argument("name", default="")
@click.option("--revision", default="", help="A full commit id, branch or tag; by default the pipeline's branch.")
@connection_options
def start(name: str, revision: str, connection: Connection) -> int:
    """Start a run of a pipeline that init has installed; by default of the namespace's only one.

    \b
    Examples:
      sextant pipeline start --revision main
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.dev.delivery.starting import start_run

    async def create(opened: Session) -> int:
        show(f"pipelinerun/{await start_run(opened.client, opened.namespace, name, revision)}")
        return exit_codes.OK

    return session.run(connection, create)


@pipeline.command()
@click.argument("run", metavar="[PIPELINERUN | taskrun/NAME]", default="")
@click.option("-L", "--last", is_flag=True, help="Follow the namespace's newest PipelineRun.")
@connection_options
def logs(run: str, connection: Connection, last: bool = False) -> int:
    """Print the logs of all steps until the run has ended; fails if the run does.

    \b
    Examples:
      sextant pipeline logs --last
    """
    from sextant._cluster.addons.pipelines.logs import LogFollower
    from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, TASKRUNS
    from sextant._cluster.addons.pipelines.model.runs import condition_of, has_succeeded
    from sextant._tools.cli.kubectl import session

    if last == bool(run):
        raise click.UsageError("name a run, or give --last")
    kind, _, name = run.rpartition("/")
    kinds = {"": PIPELINERUNS, "pr": PIPELINERUNS, "pipelinerun": PIPELINERUNS, "tr": TASKRUNS, "taskrun": TASKRUNS}
    if (resource := kinds.get(kind.lower().partition(".")[0].removesuffix("s"))) is None:
        raise click.UsageError(f"{kind!r} is neither pipelinerun nor taskrun")

    async def follow(opened: Session) -> int:
        follower = LogFollower(opened.client, opened.namespace, click.echo)
        ended = await follower.follow(resource, name or await follower.newest(resource))
        show("{reason}: {message}".format_map(condition_of(ended)), err=True)
        return exit_codes.OK if has_succeeded(ended) else exit_codes.FAILURE

    return session.run(connection, follow)
