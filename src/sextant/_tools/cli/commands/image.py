"""``sextant image``: the node's images, through the runtime's own API."""

import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.commands.supply.build import build, push, sbom
from sextant._tools.cli.commands.supply.signing import attest, generate_key_pair, policy_crd, sign, verify
from sextant._tools.cli.conventions.consent import yes_or_force_option
from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.conventions.spellings import UnlistedOption
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.tables import format_table

_ARCHIVE = click.Path(path_type=Path, exists=True, dir_okay=False, allow_dash=True)


@click.group(
    cls=Group,
    commands=[attest, build, generate_key_pair, policy_crd, push, sbom, sign, verify],
    hints={"inspect": "'sextant image ls -o json' has each image's names, digests and size."},
)
def image() -> None:
    """Build, push, sign and verify images, and manage the node's images.

    \b
    Examples:
      sextant image load hello.tar
      docker save hello:1 | sextant image load -
      sextant image pull registry.example/app:1.0
      sextant image ls
      sextant image build --load -t app:1.0 .
      sextant image build --push -t localhost:5000/app:1.0
      sextant image verify --key cosign.pub localhost:5000/app:1.0
    """


@image.command()
@click.argument("archive", type=_ARCHIVE, required=False, metavar="ARCHIVE")
@click.option("-i", "--input", "input_archive", cls=UnlistedOption, type=_ARCHIVE, help="ARCHIVE, as in Docker.")
@data_dir_option
def load(archive: Path | None, input_archive: Path | None, data_dir: Path) -> int:
    """Import an OCI or docker-save archive; - reads it from standard input.

    \b
    Examples:
      sextant image load hello.tar
    """
    if archive and input_archive:
        raise click.UsageError("give ARCHIVE or --input, not both")
    archive = archive or input_archive
    if archive is None:
        raise click.UsageError("Missing argument 'ARCHIVE'.")
    with _named(archive, Layout(data_dir.absolute())) as path:
        reply = _call(data_dir, "ImportImage", {"path": str(path.absolute())})
    for listed_image in reply.get("images") or []:
        for name in listed_image.get("repoTags") or [listed_image["id"]]:
            click.echo(f"loaded {name}")
    return exit_codes.OK


@image.command()
@click.argument("name")
@data_dir_option
def pull(name: str, data_dir: Path) -> int:
    """Pull an image from its registry with your 'docker login', verifying all digests.

    \b
    Examples:
      sextant image pull registry.example/app:1.0
    """
    import asyncio

    from sextant._cluster.images import NodeImageStore
    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.remote.access import user_access

    node, reference = NodeImageStore(Layout(data_dir.absolute())), parse_reference(name)
    node.require_node()

    async def work() -> str:
        return await node.pull(name, await user_access().login(reference.host, reference.path))

    click.echo(f"pulled {name} (image ID {asyncio.run(work())})")
    return exit_codes.OK


@image.command("ls")
@data_dir_option
@output_option()
def list_images(data_dir: Path, output: str = "text") -> int:
    """List the node's images.

    \b
    Examples:
      sextant image ls -o json
    """
    found = _call(data_dir, "ListImages", {}).get("images") or []
    table = format_table(["IMAGE", "ID", "SIZE"], [row for one in found for row in _rows(one)])
    print_report(output, {"items": [_as_document(one) for one in found]}, table)
    return exit_codes.OK


@image.command("rm")
@click.argument("name")
@data_dir_option
def remove(name: str, data_dir: Path) -> int:
    """Remove an image by any of its names.

    \b
    Examples:
      sextant image rm app:1.0
    """
    _call(data_dir, "RemoveImage", {"image": {"image": name}})
    click.echo(f"removed {name}")
    return exit_codes.OK


@image.command()
@click.option(
    "-a", "--all", "is_all", is_flag=True, help="Remove tagged images too; loaded ones cannot be pulled again."
)
@yes_or_force_option
@data_dir_option
def prune(is_all: bool, data_dir: Path, yes: bool = False) -> int:
    """Delete the build cache, and the untagged images that no container uses.

    \b
    Examples:
      sextant image prune --all --yes
    """
    import asyncio

    from sextant._cluster.images import NodeImageStore, open_build_cache
    from sextant._shared.images.building.dockerfile_builders import clear_cache
    from sextant._shared.images.remote.access import Access

    layout = Layout(data_dir.absolute())
    if layout.build_cache.exists() or layout.cri_socket.exists():  # else there is nothing to ask about
        which = "images" if is_all else "untagged images"
        question = f"Delete the build cache and all {which} that no container uses?"
        require_consent(question, yes=yes, subject=f"the build cache and the unused {which} may be deleted")

    async def work() -> None:
        if is_all:
            NodeImageStore(layout).require_node()
        if any(layout.runtime.glob("docker/buildkit-*/root")):
            await _prune_buildkit(layout)
        if layout.build_cache.exists():
            cache = open_build_cache(layout, Access(), lambda line: click.echo(line, err=True))
            async with cache.locked():
                await clear_cache(cache)
            click.echo("deleted the build cache")
            if not layout.cri_socket.exists():
                click.echo(f"no node runs in {layout.root}, so no image was removed", err=True)
                return
        for name in await NodeImageStore(layout).prune(lambda tags: is_all or not tags):
            click.echo(f"removed {name}")

    asyncio.run(work())
    return exit_codes.OK


async def _prune_buildkit(layout: Layout) -> None:
    from sextant._systems.containers.docker.access import NoEngineError, call_engine

    try:
        reply = await call_engine(layout.docker_socket, "POST", "/build/prune", all=1)
    except NoEngineError:
        click.echo(f"no node runs in {layout.root}, so BuildKit's cache was not deleted", err=True)
        return
    if reply["CachesDeleted"]:
        click.echo("deleted BuildKit's cache")


@contextmanager
def _named(archive: Path, layout: Layout) -> Iterator[Path]:
    """Yield the archive's path for the node to read, spooling standard input to a temporary file."""
    if str(archive) != "-":
        yield archive
        return
    from sextant._cluster.images import NodeImageStore

    NodeImageStore(layout).require_node()
    with tempfile.NamedTemporaryFile(dir=layout.run, prefix="image-", suffix=".tar") as file:
        shutil.copyfileobj(sys.stdin.buffer, file)
        file.flush()
        yield Path(file.name)


def _as_document(one: dict[str, Any]) -> dict[str, object]:
    return {
        "id": one.get("id", ""),
        "repoTags": one.get("repoTags") or [],
        "repoDigests": one.get("repoDigests") or [],
        "sizeBytes": int(one.get("size") or 0),
    }


def _rows(one: dict[str, Any]) -> list[list[str]]:
    """A row for each tag; an image without any is shown by its digest."""
    names = one.get("repoTags") or (one.get("repoDigests") or ["<none>"])[:1]
    size = int(one.get("size") or 0)
    return [[name, str(one.get("id", "")).removeprefix("sha256:")[:12], _megabytes(size)] for name in names]


def _megabytes(size: int) -> str:
    return f"{size / 1e6:.1f}MB"


def _call(data_dir: Path, method: str, body: dict[str, Any]) -> dict[str, Any]:
    import asyncio

    from sextant._cluster.images import NodeImageStore

    return asyncio.run(NodeImageStore(Layout(data_dir.absolute())).call(method, body))
