"""The toolbox: a statically linked BusyBox, which runs in any image, even one without a C library or a shell."""

import asyncio
import logging
import os
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path

from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout, default_data_dir
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.supervision import preflight
from sextant._shared.foundation.children.blocking import blocking_output
from sextant._shared.foundation.fingerprints import files_fingerprint
from sextant._shared.foundation.linux.elf import is_static_program
from sextant._shared.foundation.programs import ProgramError, find_program
from sextant._shared.images.building.builder import build_image
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.recipe import FromHost, Recipe
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.local import LocalImage
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client.debug_container import Toolbox

logger = logging.getLogger("sextant.dev")

_REPOSITORY = "sextant.local/toolbox"
_PACKAGE = preflight.EXAMPLE_PROGRAMS["busybox"]


async def find_busybox(cache: BuildCache, *, may_install: bool, yes: bool = False) -> Path | None:
    """Return a static BusyBox: the machine's own or, with ``may_install``, Debian's. None if there is neither.

    Debian's is installed on the machine only with ``yes``, as root, and not beside a dynamically linked one.
    Otherwise it is unpacked into the ``cache``. The caller must have locked the cache.
    """
    unpacked = cache.root / "toolbox" / "busybox"
    if may_install and yes and not _first_static(unpacked):
        await asyncio.to_thread(preflight.install_programs, preflight.EXAMPLE_PROGRAMS, "for tools in containers")
    if may_install and not _first_static(unpacked) and shutil.which("apt-get"):
        cache.progress(f"downloading {_PACKAGE} with apt-get, for tools in containers")
        try:
            await asyncio.to_thread(_unpack_package, unpacked)
        except (OSError, ProgramError) as error:
            logger.warning("cannot download %s: %s", _PACKAGE, error)
    return _first_static(unpacked)


async def toolbox_image(busybox: Path, cache: BuildCache) -> LocalImage:
    """Return an image of ``busybox`` alone, with its applets in ``/bin``. The caller must have locked the cache."""
    recipe = Recipe(host=FromHost((str(busybox),)), command=["/bin/sh"])
    return await build_image(recipe, Path(), cache.content, cache.access)


def layout_beside(kubeconfigs: Iterable[Path], server: str) -> Layout:
    """Return the user's data directory that has one of ``kubeconfigs`` and serves ``server``, else the default."""
    for layout in (Layout(path.resolve().parent) for path in kubeconfigs):
        if _settings_for(layout, server) and layout.cluster_file.stat().st_uid == os.geteuid():
            return layout
    return Layout(default_data_dir())


def _settings_for(layout: Layout, server: str) -> ClusterSettings | None:
    settings = load_settings(layout) if os.access(layout.cluster_file, os.R_OK) else None
    return settings if settings and settings.leads_here(server) else None


async def load_toolbox(layout: Layout, server: str, progress: Progress, *, may_install: bool = True) -> Toolbox | None:
    """Give the local node the toolbox's image, for debug containers.

    Return None if the API ``server`` is another cluster's, the user has no access to the node, or there is no BusyBox.
    """
    if not (settings := _settings_for(layout, server)) or not os.access(layout.cri_socket, os.W_OK):
        return None
    node = NodeImageStore(layout)
    cache = BuildCache(layout.build_cache, layout.runtime, Access(), progress)
    async with cache.locked(is_shared=True):
        if not (busybox := await find_busybox(cache, may_install=may_install)):
            return None
        image = f"{_REPOSITORY}:{files_fingerprint({'busybox': busybox})}"
        if not await node.has(image):
            await node.load(await toolbox_image(busybox, cache), image)
    return Toolbox(image, settings.effective_node_name)


def _first_static(unpacked: Path) -> Path | None:
    return next(filter(is_static_program, (Path(find_program("busybox")), unpacked)), None)


def _unpack_package(target: Path) -> None:
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent) as work:
        blocking_output("apt-get", "download", _PACKAGE, cwd=work)
        blocking_output("dpkg-deb", "--extract", *Path(work).glob("*.deb"), ".", cwd=work)
        for program in list(Path(work).glob("**/bin/busybox"))[:1]:
            program.replace(target)
