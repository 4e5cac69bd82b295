"""``sextant init`` and ``sextant dev``: from a source folder to running pods."""

import re
import shlex
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.commands.supply.registries import build_arg_option
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.options import Connection, connection_options
from sextant._tools.cli.output import show
from sextant._tools.cli.trust import take_trust, trust_options

if TYPE_CHECKING:
    from sextant._tools.dev.pipeline.pipeline import Pipeline
    from sextant._tools.project.builds.options import DevOptions
    from sextant._tools.project.deploying.target import Target

_ARGUMENTS = "sextant.dev.arguments"
_ANSWER_SECONDS = 15


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False))
@click.option("--operator", is_flag=True, help="Write a Kubernetes operator with a test instead.")
def init(directory: Path, operator: bool = False) -> int:
    """Write a small Python service with its manifests; it needs no internet.

    \b
    Examples:
      sextant init shop && sextant dev shop
      sextant init --operator greeter && pytest greeter
    """
    from sextant._shared.foundation.installer import install_command, module_command
    from sextant._tools.dev.scaffold.files import create_operator_project, create_project

    for file in create_operator_project(directory) if operator else create_project(directory):
        click.echo(f"created {file}")
    if operator:
        install = "" if find_spec("pytest") else f"{install_command(['pytest'])} && "
        click.echo(f"test it with: {install}{module_command('pytest', str(directory))}", err=True)
    click.echo(f"run it with: {to_type('dev', str(directory))}", err=True)
    return exit_codes.OK


def _ports(_context: click.Context, option: click.Parameter, text: str | None) -> tuple[int | None, int | None]:
    match = re.fullmatch(r"([0-9]{1,5})?(?::([0-9]{1,5}))?", text or "")
    if not match or not all(0 < int(number) < 65536 for number in match.groups() if number):
        raise click.BadParameter(f"{text!r} is not LOCAL, LOCAL:CONTAINER or :CONTAINER, each 1 to 65535", param=option)
    if match[1] and int(match[1]) < 1024:
        raise click.BadParameter(f"the local port must be 1024 or more, as in {int(match[1]) + 8000}", param=option)
    return int(match[1]) if match[1] else None, int(match[2]) if match[2] else None


class _RepeatableCommand(click.Command):
    """A command that keeps its arguments as they were typed, for messages that suggest it with a further flag."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_ARGUMENTS] = [word for word in args if word != "--"]
        return super().parse_args(ctx, args)


@click.command(cls=_RepeatableCommand)
@click.argument("directory", type=click.Path(path_type=Path, exists=True, file_okay=False), default=".")
@click.option("--once", is_flag=True, help="Exit when the application is ready; its URL, if any, is printed last.")
@click.option("--docker", is_flag=True, help="Run the Compose file as containers that behave as in Docker.")
@click.option("--delete", is_flag=True, help="Delete the application, except what holds data.")
@click.option(
    "--volumes",
    is_flag=True,
    help="With --delete: delete its volumes too, and the data in them. It asks, unless you give --yes.",
)
@click.option(
    "--adopt",
    "adopts",
    is_flag=True,
    help="Overwrite existing objects that have the names of the project's, and delete them with it.",
)
@click.option("--any-port", is_flag=True, help="Take a free port for one of the Compose file that cannot be had.")
@click.option("--debug", is_flag=True, help="Open debuggers of the built Python and Node.js services on local ports.")
@click.option("--print", "prints", is_flag=True, help="Print manifests for any cluster; build and deploy nothing.")
@click.option("--print-dockerfile", is_flag=True, help="Print the Dockerfile that is generated for the folder.")
@click.option(
    "--name", help="The name of the project and, without Compose, of its top folder's image.  [default: the folder's]"
)
@click.option(
    "-f",
    "--filename",
    "manifests",
    multiple=True,
    type=click.Path(path_type=Path, exists=True),
    help="Deploy this file, folder, kustomization, chart or Compose file in place of those that are found; "
    "repeatable. Compose files are merged.",
)
@click.option(
    "--no-manifests",
    is_flag=True,
    help="Leave out the manifests that are found, and a Compose file that only the README, Makefile or "
    "package.json names.",
)
@click.option("--profile", "profiles", multiple=True, metavar="NAME", help="Enable this Compose profile; repeatable.")
@click.option("-p", "--port", callback=_ports, metavar="LOCAL[:CONTAINER]", help="The ports of the main service.")
@build_arg_option
@click.option(
    "--target",
    "stage",
    default="",
    metavar="STAGE",
    help="Build this stage of each Dockerfile; for a generated one, the program in this folder.",
)
@click.option("--timeout", default="3m", show_default=True, metavar="TIME", help="The rollout timeout.")
@click.option(
    "--build-on-exit",
    is_flag=True,
    envvar="SEXTANT_BUILD_ON_EXIT",
    show_envvar=True,
    help="After Ctrl-C, deploy as with --once if edits were synced, so that new pods have them.",
)
@click.option("--no-sync", is_flag=True, help="Rebuild the image instead of syncing changed files.")
@click.option(
    "--no-instrument",
    is_flag=True,
    envvar="SEXTANT_NO_INSTRUMENT",
    show_envvar=True,
    help="Do not add OpenTelemetry's instrumentation to Python, Node.js and Java services.",
)
@click.option(
    "--no-install", is_flag=True, help="Do not get runc, nftables, iproute2, buildah or busybox-static with apt-get."
)
@click.option(
    "--local-cluster",
    "local",
    is_flag=True,
    help="Use this machine's cluster, whatever the kubeconfig's context is.",
)
@click.option(
    "--allow-context", metavar="NAME", help="Allow deploying to this context although it is not the local cluster."
)
@click.option(
    "--registry",
    default="",
    metavar="HOST/PATH",
    help="Push the images to this registry; required for a remote cluster.",
)
@trust_options
@data_dir_option
@connection_options
def dev(directory: Path, once: bool, delete: bool, data_dir: Path, connection: Connection, **flags: Any) -> int:
    """Build a folder, run it in the cluster, and keep it up to date as its files change.

    It builds from a Compose file, a Dockerfile, or sources such as Python, Node, Go or Java, also in subfolders. The
    folder's manifests, kustomization or Helm chart are deployed, or its compose.yaml if they are missing or cannot run
    what it builds; without any, a Deployment and, for a port, a Service are generated. The options -n, --context and
    --kubeconfig work as for 'get'. Unless the context is another cluster's, the local one is used, and started if it
    does not run; there, without -n, a new project whose names are taken gets a namespace of its own.

    \b
    Examples:
      sextant dev                     run this folder, follow its logs and watch its files
      curl $(sextant dev --once shop)
      sextant dev --target builder --port 8080:5000
      sextant dev --print --registry ghcr.io/acme | kubectl apply -f -
      sextant dev --delete shop
    """
    import asyncio
    from dataclasses import replace

    from sextant._tools.project.builds.release import read_project
    from sextant._tools.project.errors import DevError

    modes = {"--once": once, "--delete": delete, "--debug": flags["debug"], "--print": flags["prints"]}
    modes["--print-dockerfile"] = flags["print_dockerfile"]
    if len(given := [flag for flag, is_given in modes.items() if is_given]) > 1:
        raise click.UsageError(f"{given[0]} and {given[1]} exclude each other")
    if flags["volumes"] and not delete:
        raise click.UsageError("--volumes goes with --delete")
    if flags["volumes"]:
        question = f"Delete the application of {directory.absolute()} with its volumes and the data in them?"
        require_consent(question, yes=flags["approves_all"], subject="the volumes may be deleted")
    options, layout = _options(directory, once=once, **flags), Layout(data_dir)
    if flags.get("docker") and not delete:  # --delete removes containers anyway
        return _run_as_containers(options, layout, connection, is_local=flags["local"])
    synced: list[str] = []
    is_local = False
    try:
        if flags["prints"] or flags["print_dockerfile"]:
            _print(options, connection.namespace or "default", flags["registry"], dockerfile=flags["print_dockerfile"])
            return exit_codes.OK
        if not delete:  # a folder with nothing to run starts no cluster
            project = asyncio.run(read_project(options, connection.namespace or "default"))
            options = replace(options, choice=project.contents.choice)
        target = _target(layout, connection, options, **flags)
        is_local = target.is_local
        is_fixed = bool(connection.namespace)
        try:
            asyncio.run(_run(options, target, "".join(given), synced, volumes=flags["volumes"], is_fixed=is_fixed))
        except (KeyboardInterrupt, asyncio.CancelledError) as ending:
            may_ask = isinstance(ending, KeyboardInterrupt)  # any other signal has not come from the terminal
            if synced and (flags.get("build_on_exit") or (may_ask and asyncio.run(_wants_build(options, synced)))):
                show(f"building the synced edits of {', '.join(synced)} in; Ctrl-C skips that", err=True)
                final = replace(options, may_sync=False)
                asyncio.run(_run(final, target, "--once", [], volumes=False, is_fixed=is_fixed))
                synced.clear()
            raise
    except DevError as error:
        raise _failure(error) from error
    except KeyboardInterrupt, asyncio.CancelledError:
        _report_interruption(to_type("dev", "--delete", str(directory), layout=layout), synced, is_local=is_local)
        return exit_codes.INTERRUPTED
    return exit_codes.OK


def _failure(error: Exception) -> click.ClickException:
    """Return what ends the command with all lines of an error's text."""
    from sextant._shared.foundation.consent import exit_code_of

    failure = click.ClickException(str(error))
    failure.exit_code = exit_code_of(error)  # type: ignore[misc]  # click reads it from the instance
    return failure


def _run_as_containers(options: DevOptions, layout: Layout, connection: Connection, *, is_local: bool) -> int:
    from sextant._shared.foundation.errors import SextantError
    from sextant._tools.cli.compose.dev import refuse_other_flags, run_on_engine
    from sextant._tools.project.deploying.target import foreign_context

    context = click.get_current_context()
    refuse_other_flags(context)
    if foreign := foreign_context(layout, *_selected_context(connection, is_local=is_local)):
        raise click.ClickException(
            f"--docker cannot use the context {foreign[0]!r}: add --local-cluster to use this machine"
        )
    try:
        code = run_on_engine(context, options.directory, options.timeout_seconds)
    except SextantError as error:
        raise _failure(error) from error
    if code == exit_codes.INTERRUPTED:
        _report_interruption(to_type("dev", "--delete", str(options.directory), layout=layout), [], is_local=True)
    return code


async def _wants_build(options: DevOptions, synced: list[str]) -> bool:
    """Ask at the terminal, if there is one, whether to build the synced edits in. No answer in time is a no."""
    import asyncio

    if options.trust.confirm is None:
        return False
    question = f"\nA new pod would lack the synced edits of {', '.join(synced)}. Build them in now?"
    try:
        return await asyncio.wait_for(options.trust.confirm(question), _ANSWER_SECONDS)
    except TimeoutError:
        return False


def _report_interruption(remove: str, synced: list[str], *, is_local: bool) -> None:
    click.echo(f"\ninterrupted; what was deployed before keeps running, until: {remove}", err=True)
    if synced:
        loss = "a new pod" if is_local else "a restart"
        edits = f"the synced edits of {', '.join(synced)}"
        show(f"note: {edits} are in no image, so {loss} loses them; run dev again to build them in", err=True)
        show("note: with --build-on-exit, dev does that when it ends", err=True)


def _print(options: DevOptions, namespace: str, registry: str, *, dockerfile: bool) -> None:
    import asyncio

    from sextant._shared.foundation.formats import yamlio
    from sextant._tools.dev.exporting import export_dockerfile, export_manifests
    from sextant._tools.project.builds.release import read_project

    project = asyncio.run(read_project(options, namespace, is_local=False))
    if dockerfile:
        click.echo(export_dockerfile(project, options), nl=False)
        return
    objects, notes = export_manifests(project, options, registry)
    click.echo(yamlio.dump_all(objects), nl=False)
    for note in dict.fromkeys(notes):
        show(f"note: {note}", err=True)


def _options(directory: Path, *, once: bool, **flags: Any) -> DevOptions:
    from sextant._tools.cli.durations import parse_duration
    from sextant._tools.project.builds.building import BuildOptions
    from sextant._tools.project.builds.contents import ManifestChoice
    from sextant._tools.project.builds.options import DevOptions
    from sextant._tools.project.sources.project import resource_name

    if flags["no_manifests"] and flags["manifests"]:
        raise click.UsageError("--no-manifests and --filename exclude each other")
    try:
        seconds = parse_duration(flags["timeout"])
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--timeout") from error
    return DevOptions(
        directory=directory.resolve(),
        name=resource_name(flags["name"] or directory.resolve().name),
        manifests=[path.absolute() for path in flags["manifests"]],
        build=BuildOptions(flags["build_args"], flags["stage"]),
        local_port=flags["port"][0],
        container_port=flags["port"][1],
        timeout_seconds=seconds,
        may_instrument=not flags["no_instrument"],
        may_sync=not (once or flags["no_sync"]),
        may_relay=not flags["no_sync"],
        may_install=not flags["no_install"],
        trust=take_trust(flags),
        profiles=flags["profiles"],
        any_port=flags["any_port"],
        is_named=bool(flags["name"]),
        choice=ManifestChoice(are_used=False) if flags["no_manifests"] else None,
        command=to_type("dev", *click.get_current_context().meta[_ARGUMENTS]),
    )


def _selected_context(connection: Connection, *, is_local: bool) -> tuple[list[Path], str]:
    """Return the kubeconfig files, and the context that is asked for in them."""
    from sextant._shared.kube.client.kubeconfig import default_paths
    from sextant._tools.cli.kubectl.session import kubeconfig_paths

    if is_local:
        return [], ""
    paths = kubeconfig_paths(connection) if connection.kubeconfig else default_paths()
    return list(paths), connection.context


def _target(layout: Layout, connection: Connection, options: DevOptions, **flags: Any) -> Target:
    """Select the cluster for ``sextant dev``, starting the local one if needed.

    Any other cluster is refused unless it is allowed by name.
    """
    from sextant._shared.kube.client.kubeconfig import load
    from sextant._tools.project.deploying.target import Target, foreign_context, install_node_programs, start_cluster

    if connection.server or connection.user or connection.groups or connection.request_timeout:
        raise click.UsageError("dev takes its server and user from a context: use --context or --kubeconfig")
    paths, context = _selected_context(connection, is_local=flags["local"])
    if foreign := foreign_context(layout, paths, context):
        name, config = foreign
        if flags["allow_context"] != name or not flags["registry"]:
            raise click.ClickException(
                f"the context {name!r} at {config.server} is not this machine's Sextant cluster: add --local-cluster "
                f"to use that, or --allow-context {shlex.quote(name)} --registry HOST/PATH to deploy there"
            )
        return Target(layout, config, connection.namespace or config.namespace, False, flags["registry"])
    if options.may_install:
        install_node_programs(layout, yes=options.trust.approves_all)
    start_cluster(layout)
    config, chosen = load([layout.kubeconfig]).client_config(), load(paths)
    selected = chosen.client_config(context, allow_exec=True) if context or chosen.current_context else config
    return Target(layout, config, connection.namespace or selected.namespace, True, flags["registry"])


async def _run(
    options: DevOptions, target: Target, mode: str, synced: list[str], *, volumes: bool, is_fixed: bool
) -> None:
    """Act on the cluster. ``mode`` is the flag that says how, or "" to watch.

    When the watching ends, ``synced`` gets the sources whose edits are only in their containers.
    """
    import asyncio
    import contextlib
    import signal
    from dataclasses import replace

    from sextant._cluster.images import open_build_cache
    from sextant._shared.images.remote.access import user_access
    from sextant._shared.kube.client.endpoint import connect
    from sextant._tools.compose.convergence.handover import EngineHandOver
    from sextant._tools.dev.debugging.session import DebugSession
    from sextant._tools.dev.pipeline.loop import WatchLoop
    from sextant._tools.dev.pipeline.pipeline import Pipeline
    from sextant._tools.project.pipeline.placement import Placer, running, settle

    task = asyncio.current_task()
    assert task is not None
    for number in (signal.SIGTERM, signal.SIGHUP):  # end as after Ctrl-C: builders run in sessions of their own
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    cache = open_build_cache(target.layout, user_access(), lambda line: show(line, err=True))
    client = connect(target.config, user_agent="sextant-dev")
    reservation = contextlib.ExitStack()
    hand_over = EngineHandOver()
    try:
        if target.is_local and mode == "--delete":
            placer = Placer(client, options, target.namespace, is_fixed=is_fixed)
            if not (namespace := await placer.locate(deletes_volumes=volumes)):
                show(f"nothing is deleted: the project {options.name} is another folder's; --name names it", err=True)
                return
            target = replace(target, namespace=namespace)
        elif target.is_local:
            reservation.enter_context(running(options, cache))
            target = await settle(client, options, target, cache, is_fixed=is_fixed)
        if mode == "--delete":
            await _delete(Pipeline(options, target, client, cache, hand_over=hand_over), volumes=volumes)
        elif mode == "--once":
            await _run_once(Pipeline(options, target, client, cache, hand_over=hand_over))
        else:
            async with DebugSession(client, options.name, target, cache) as debugging:
                session = debugging if mode == "--debug" else None
                pipeline = Pipeline(options, target, client, cache, session, hand_over=hand_over)
                loop = WatchLoop(pipeline, click.echo)
                try:
                    await loop.run()
                finally:
                    synced.extend(loop.synced_sources())
    finally:
        reservation.close()
        await client.close()


async def _delete(pipeline: Pipeline, *, volumes: bool) -> None:
    for name, reason in (await pipeline.delete(volumes=volumes)).items():
        show(f"kept {name}, as {reason}", err=True)
    for name, why in (await pipeline.remove_holders(volumes=volumes)).items():
        show(f"kept {name}, as {why}: 'sextant delete' removes it", err=True)


async def _run_once(pipeline: Pipeline) -> None:
    from sextant._tools.dev.pipeline.failures import FailedStartError
    from sextant._tools.dev.pipeline.loop import announce

    try:
        release = await pipeline.run_once()
    except FailedStartError as error:
        announce(pipeline, error.release, click.echo)
        raise
    announce(pipeline, release, click.echo)
