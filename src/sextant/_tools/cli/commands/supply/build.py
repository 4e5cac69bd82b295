"""``sextant image build``, ``push`` and ``sbom``."""

import json
import os
import re
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from sextant._cluster.layout import Layout
from sextant._tools.cli.commands.supply.registries import FILE, NEW_FILE, build_arg_option, scratch_content, with_access
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.output import show

if TYPE_CHECKING:
    from sextant._shared.images.building.dockerfile import Dockerfile
    from sextant._shared.images.local import LocalImage
    from sextant._shared.images.remote.access import Access

_IMAGE = "docker-image://"
_SECRET = re.compile(r"id=(?P<id>[^,]+)(,(src|source)=(?P<file>.+)|,env=(?P<variable>[^,]+))?")


def _named_contexts(_context: click.Context, _option: click.Parameter, words: tuple[str, ...]) -> dict[str, str]:
    places = {}
    for word in words:
        name, _, place = word.partition("=")
        if name and re.fullmatch(r"(docker-image://|https?://|git@).+", place):
            places[name] = place
        elif name and place and Path(place).is_dir():
            places[name] = str(Path(place).resolve())
        else:
            raise click.BadParameter(f"{word!r} is not NAME=docker-image://IMAGE, NAME=FOLDER or NAME=URL")
    return places


def _secrets(_context: click.Context, _option: click.Parameter, words: tuple[str, ...]) -> dict[str, bytes]:
    """Read each secret. As in Docker, one without a source is the variable of its name."""
    values = {}
    for word in words:
        match = _SECRET.fullmatch(word)
        if not match:
            raise click.BadParameter(f"{word!r} is not id=ID,src=FILE or id=ID,env=VARIABLE")
        variable = match["variable"] or match["id"]
        if not match["file"] and variable not in os.environ:
            raise click.BadParameter(f"the variable {variable} is not set")
        try:
            values[match["id"]] = (
                Path(match["file"]).read_bytes() if match["file"] else os.fsencode(os.environ[variable])
            )
        except OSError as problem:
            raise click.BadParameter(f"{match['file']}: {problem.strerror}") from problem
    return values


def _parse_dockerfile(path: Path, build_args: dict[str, str], target: str, contexts: dict[str, str]) -> Dockerfile:
    from sextant._shared.images.building.dockerfile import Dockerfile

    images = {name: place.removeprefix(_IMAGE) for name, place in contexts.items() if place.startswith(_IMAGE)}
    others = {name: place for name, place in contexts.items() if name not in images}
    return Dockerfile(path, build_args, target, images, contexts=others)


def _words(_context: click.Context, _option: click.Parameter, text: str) -> tuple[str, ...]:
    try:
        return tuple(shlex.split(text))
    except ValueError as problem:
        raise click.BadParameter(str(problem)) from problem


@click.command()
@click.argument("recipe", metavar="[PATH]", type=click.Path(path_type=Path, exists=True), default=".")
@click.option("-t", "--tag", required=True, metavar="NAME", help="The image's name.")
@click.option("-f", "--file", type=FILE, help="The Dockerfile; PATH is its build context.")
@build_arg_option
@click.option(
    "--build-context",
    "contexts",
    multiple=True,
    callback=_named_contexts,
    metavar="NAME=PLACE",
    help="Where the Dockerfile names NAME, use docker-image://IMAGE or, with BuildKit, a folder or a URL; repeatable.",
)
@click.option(
    "--secret",
    "secrets",
    multiple=True,
    callback=_secrets,
    metavar="id=ID,src=FILE",
    help="A secret for RUN --mount=type=secret, from a file or from env=VARIABLE; repeatable.",
)
@click.option(
    "--ssh", multiple=True, metavar="ID[=PATH]", help="An SSH agent or key for RUN --mount=type=ssh; repeatable."
)
@click.option(
    "--network",
    type=click.Choice(["default", "host", "none"]),
    default="default",
    envvar="SEXTANT_BUILD_NETWORK",
    help="The network of RUN. By default a step has one of its own, without this machine's loopback.",
)
@click.option("--target", default="", metavar="STAGE", help="Build this stage of the Dockerfile.")
@click.option("--base", metavar="NAME", help="Override the recipe's base image.")
@click.option(
    "--python-sources", is_flag=True, help="Run the Python project PATH from its sources, as 'sextant dev' does."
)
@click.option("--command", default="", callback=_words, help="With --python-sources, what the image runs.")
@click.option("--load", "is_loaded", is_flag=True, help="Load the image into this machine's node.")
@click.option("--push", "is_pushed", is_flag=True, help="Push the image to its registry.")
@click.option("-o", "--output", type=NEW_FILE, help="Write an OCI archive, for 'sextant image load'.")
@click.option("--pull-only", is_flag=True, help="Only pull a Dockerfile's base images, for later builds.")
@data_dir_option
@with_access
async def build(
    tag: str, is_loaded: bool, is_pushed: bool, output: Path | None, data_dir: Path, access: Access, **source: Any
) -> None:
    """Build an image from a Dockerfile, an image.yaml or a pyproject.toml; prints NAME@DIGEST.

    PATH is one of these files or a folder. In a folder, a recipe (image.yaml, or [tool.sextant.image] in
    pyproject.toml) comes before a Dockerfile, and that before a plain pyproject.toml.

    \b
    Examples:
      sextant image build --load -t app:1.0 .
      sextant image build --push -t localhost:5000/app:1.0
    """
    from sextant._cluster.images import NodeImageStore
    from sextant._shared.images.oci.reference import parse_reference

    if source.pop("pull_only", False):
        if is_loaded or is_pushed or output:
            raise click.UsageError("--pull-only builds nothing for --load, --push or --output")
        await _pull_base_images(Layout(data_dir), access, source)
        return
    if not (is_loaded or is_pushed or output):
        raise click.UsageError("say where the image goes: --load, --push or --output FILE")
    name, layout = parse_reference(tag), Layout(data_dir)
    if is_loaded:
        NodeImageStore(layout).require_node()
    async with _built(layout, access, output=output, **source) as built:
        if output:
            built.save(output, str(name))
        if is_loaded:
            await NodeImageStore(layout).load(built, str(name))
        if is_pushed:
            async with access.open(name) as repository:
                await built.push(repository)
            _say_pushed(tag, built.top.digest)
    click.echo(name.with_digest(built.top.digest))


async def _pull_base_images(layout: Layout, access: Access, source: dict[str, Any]) -> None:
    """Put the images that a Dockerfile needs into the build cache. ``source`` holds the options of the build."""
    from sextant._cluster.images import open_build_cache
    from sextant._shared.images.building.recipe import dockerfile_of

    if not (path := source["file"] or dockerfile_of(source["recipe"])):
        raise click.UsageError("--pull-only is for Dockerfiles: name one with --file")
    dockerfile = _parse_dockerfile(path, source["build_args"], source["target"], source["contexts"])
    cache = open_build_cache(layout, access, lambda line: click.echo(line, err=True))
    async with cache.locked(is_shared=True):
        for name in dockerfile.images():
            await cache.base_image(dockerfile.substitutes.get(name, name))


def _parse_ssh(entries: tuple[str, ...]) -> dict[str, str]:
    from sextant._tools.project.trust.build_grants import parse_ssh

    return parse_ssh(entries)


@asynccontextmanager
async def _built(
    layout: Layout,
    access: Access,
    recipe: Path,
    file: Path | None,
    build_args: dict[str, str],
    target: str,
    base: str | None,
    python_sources: bool = False,
    contexts: dict[str, str] | None = None,
    command: tuple[str, ...] = (),
    output: Path | None = None,
    secrets: dict[str, bytes] | None = None,
    ssh: tuple[str, ...] = (),
    network: str = "default",
) -> AsyncIterator[LocalImage]:
    """Build the image that the options of ``sextant image build`` describe, and yield it.

    Its blobs are valid until the context exits.
    """
    from sextant._cluster.images import open_build_cache
    from sextant._shared.images.building.builder import build_image
    from sextant._shared.images.building.dockerfile_builders import build_dockerfile
    from sextant._shared.images.building.dockerignore import rules_without
    from sextant._shared.images.building.network import NetworkGrants
    from sextant._shared.images.building.recipe import dockerfile_of, load_recipe
    from sextant._shared.images.building.secrets import BuildSecrets

    cache = open_build_cache(layout, access, lambda line: click.echo(line, err=True))
    is_for_dockerfile = bool(build_args or target or contexts or secrets or ssh) or network == "none"
    if python_sources:
        from sextant._tools.project.builds.building import BuildOptions, build_artifact
        from sextant._tools.project.sources.project import BuildKind, Source
        from sextant._tools.project.sources.python_project import PythonProject

        if file or is_for_dockerfile or base or not PythonProject.is_at(recipe):
            raise click.UsageError(
                "--python-sources takes a folder with a pyproject.toml or a requirements.txt, and no Dockerfile or base"
            )
        async with cache.locked(is_shared=True):
            source = Source("", recipe.absolute(), BuildKind.PYTHON)
            yield (await build_artifact(source, BuildOptions(command=command, output=output), cache)).image
        return
    if command:
        raise click.UsageError("--command is for --python-sources")
    if dockerfile := file or dockerfile_of(recipe):
        if base:
            raise click.UsageError(f"--base is for recipes, and {dockerfile} is a Dockerfile: use --build-arg")
        parsed = _parse_dockerfile(dockerfile, build_args, target, contexts or {})
        given = BuildSecrets(secrets or {}, _parse_ssh(ssh) if ssh else {})
        context = recipe if recipe.is_dir() else recipe.parent
        ignored = rules_without(output, context, dockerfile) if output else None
        grants = NetworkGrants(network == "host", build_args)
        cache.builder_options = [] if network == "default" else [f"--network={network}"]
        async with cache.locked(is_shared=True):
            yield await build_dockerfile(parsed, context, cache, ignored, secrets=given, network=grants)
        return
    if is_for_dockerfile:
        raise click.UsageError(
            "--build-arg, --build-context, --network=none, --secret, --ssh and --target are for Dockerfiles: "
            "name one with --file"
        )
    wanted, directory = load_recipe(recipe)
    wanted.base = base or wanted.base
    with scratch_content() as content:
        yield await build_image(wanted, directory, content, access, output=output)


@click.command()
@click.argument("source", type=click.Path(path_type=Path, exists=True))
@click.argument("name")
@click.option(
    "--artifact-type", metavar="TYPE", help="SOURCE is a single file of this media type, such as application/wasm."
)
@with_access
async def push(source: Path, name: str, artifact_type: str | None, access: Access) -> None:
    """Push an OCI layout, an OCI or docker-save archive, or a single file; prints NAME@DIGEST.

    \b
    Examples:
      sextant image push app.tar localhost:5000/app:1.0
    """
    from sextant._shared.images.artifacts import push_artifact
    from sextant._shared.images.local import load_image
    from sextant._shared.images.oci.reference import parse_reference

    async with access.open(parse_reference(name)) as repository:
        if artifact_type:
            top = await push_artifact(repository, source.read_bytes(), artifact_type, source.name)
        else:
            with scratch_content() as content:
                image = load_image(source, content)
                await image.push(repository)
            top = image.top
    _say_pushed(name, top.digest)
    click.echo(repository.reference.with_digest(top.digest))


def _say_pushed(name: str, digest: str) -> None:
    """Label the digest for people. Standard output has only ``NAME@DIGEST``, for scripts."""
    click.echo(f"pushed {name} (manifest digest {digest})", err=True)


@click.command()
@click.argument("source")
@click.option(
    "--format",
    "form",
    type=click.Choice(["cyclonedx", "spdx"], case_sensitive=False),
    default="cyclonedx",
    show_default=True,
    help="CycloneDX 1.6 or SPDX 2.3, as JSON.",
)
@click.option(
    "--supplier",
    default="",
    metavar="NAME",
    help="Who supplies it; by default the image's name up to its last slash, or the directory's or archive's name.",
)
@with_access
async def sbom(source: str, form: str, access: Access, supplier: str = "") -> None:
    """Print the bill of materials of a directory, an image archive, or an image in a registry.

    \b
    Examples:
      sextant image sbom app.tar >sbom.json
    """
    from sextant._shared.images.local import load_image, pull_image
    from sextant._shared.images.oci.platform import host_platform
    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.sbom.coverage import Coverage
    from sextant._shared.images.sbom.formats import SBOM
    from sextant._shared.images.sbom.scan import scan_directory, scan_image

    path, now = Path(source).resolve(), access.clock.now()
    coverage = Coverage()
    with scratch_content() as content:
        if path.is_dir() and not (path / "oci-layout").exists():
            bill = SBOM(path.name, "", scan_directory(path, coverage), now, supplier, coverage)
        elif path.exists() or source.startswith((".", "/")) or source.endswith(".tar"):
            image = load_image(path, content)
            bill = SBOM(path.name, image.top.digest, scan_image(image, coverage), now, supplier, coverage)
        else:
            async with access.open(parse_reference(source)) as repository:
                image = await pull_image(repository, content, host_platform())
            bill = SBOM(
                repository.reference.repository, image.top.digest, scan_image(image, coverage), now, supplier, coverage
            )
    if coverage.gap:
        show(f"Warning: {coverage.gap}", err=True)
    if not bill.packages:
        click.echo(f"Warning: no packages were found in {source}", err=True)
    click.echo(json.dumps(bill.spdx() if form == "spdx" else bill.cyclonedx(), indent=2))
