"""``sextant image build``, ``push`` and ``sbom``."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from sextant.cli.commands.supply.registries import NEW_FILE, scratch_content, with_access

if TYPE_CHECKING:
    from sextant.images.remote.access import Access


@click.command()
@click.argument("recipe", type=click.Path(path_type=Path, exists=True), default=".")
@click.option("-t", "--tag", required=True, metavar="NAME", help="The image's name.")
@click.option("--base", metavar="NAME", help="Start from this image, whatever the recipe says.")
@click.option("--push", "is_pushed", is_flag=True, help="Push the image to its registry.")
@click.option("-o", "--output", type=NEW_FILE, help="Write an OCI archive, for 'sextant image load'.")
@with_access
async def build(
    recipe: Path, tag: str, base: str | None, is_pushed: bool, output: Path | None, access: "Access"
) -> None:
    """Build an image from an image.yaml or a pyproject.toml, without a daemon; prints NAME@DIGEST."""
    from sextant.images.building.builder import build_image
    from sextant.images.building.recipe import load_recipe
    from sextant.images.oci.reference import parse_reference

    if not (is_pushed or output):
        raise click.UsageError("say where the image goes: --push, --output FILE, or both")
    name, (wanted, directory) = parse_reference(tag), load_recipe(recipe)
    wanted.base = base or wanted.base
    with scratch_content() as content:
        built = await build_image(wanted, directory, content, access)
        if output:
            built.save(output, str(name))
        if is_pushed:
            async with access.open(name) as repository:
                await built.push(repository)
    click.echo(name.with_digest(built.top.digest))


@click.command()
@click.argument("source", type=click.Path(path_type=Path, exists=True))
@click.argument("name")
@click.option(
    "--artifact-type", metavar="TYPE", help="SOURCE is a single file of this media type, such as application/wasm."
)
@with_access
async def push(source: Path, name: str, artifact_type: str | None, access: "Access") -> None:
    """Push an OCI layout, an OCI or docker-save archive, or a single file; prints NAME@DIGEST."""
    from sextant.images.artifacts import push_artifact
    from sextant.images.local import load_image
    from sextant.images.oci.reference import parse_reference

    async with access.open(parse_reference(name)) as repository:
        if artifact_type:
            top = await push_artifact(repository, source.read_bytes(), artifact_type, source.name)
        else:
            with scratch_content() as content:
                image = load_image(source, content)
                await image.push(repository)
            top = image.top
    click.echo(repository.reference.with_digest(top.digest))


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
@with_access
async def sbom(source: str, form: str, access: "Access") -> None:
    """Print the bill of materials of a directory, an image archive, or an image in a registry."""
    from sextant.images.local import load_image, pull_image
    from sextant.images.oci.platform import host_platform
    from sextant.images.oci.reference import parse_reference
    from sextant.images.sbom.formats import Bill
    from sextant.images.sbom.scan import scan_directory, scan_image

    path, now = Path(source).resolve(), access.clock.now()
    with scratch_content() as content:
        if path.is_dir() and not (path / "oci-layout").exists():
            bill = Bill(path.name, "", scan_directory(path), now)
        elif path.exists() or source.startswith((".", "/")) or source.endswith(".tar"):
            image = load_image(path, content)
            bill = Bill(path.name, image.top.digest, scan_image(image), now)
        else:
            async with access.open(parse_reference(source)) as repository:
                image = await pull_image(repository, content, host_platform())
            bill = Bill(repository.reference.repository, image.top.digest, scan_image(image), now)
    click.echo(json.dumps(bill.spdx() if form == "spdx" else bill.cyclonedx(), indent=2))
