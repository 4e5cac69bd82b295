"""The builders that are compared, and the verdict on one case."""

import asyncio
import contextlib
import json
import os
import shlex
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest import mock

from sextant.foundation.errors import SextantError
from sextant.images.building.cache import BuildCache
from sextant.images.building.dockerfile import Dockerfile
from sextant.images.building.dockerfile_builders import build_dockerfile
from sextant.images.local import load_image
from sextant.images.oci.layout import write_archive
from sextant.images.oci.platform import host_platform
from sextant.images.remote.access import Access
from tests.support.docker.buildkit import buildkit_engine, docker
from tests.support.docker.dockerfiles.comparison import LEFT_BY_BUILDAH, Facts, differences, facts_from, facts_of
from tests.support.docker.dockerfiles.generator import Case
from tests.support.docker.engines import Engine
from tests.support.docker.images import COMMANDS, IMAGE, PATH, layer_of

Builder = Callable[[Case, Path], Facts | str]
"""Builds a case in its context, and returns the image's facts or the error."""
REMEDY = "BuildKit"
"""Each deliberate refusal of buildah's path names this."""


def build_on(engine: Engine, case: Case, context: Path) -> Facts | str:
    name = f"case:{case.seed}"
    options = [f"--build-arg={key}={value}" for key, value in case.arguments.items()]
    result = docker(
        engine, shlex.join(["build", "-q", f"--tag={name}", f"--target={case.target}", *options, "."]), context
    )
    if result.code:
        return result.err
    saved = engine.request("GET", f"/images/{name}/get").body
    engine.ok("DELETE", f"/images/{name}")
    return facts_of(saved)


async def build_with_buildah(cache: BuildCache, case: Case, context: Path) -> Facts | str:
    async with cache.locked(is_shared=True):
        try:
            dockerfile = Dockerfile(context / "Dockerfile", case.arguments, case.target)
            image = await build_dockerfile(dockerfile, context, cache)
        except SextantError as error:
            return str(error)
        manifest = image.manifest(host_platform())
        config = json.loads(image.content.read(manifest.config.digest))
        facts = facts_from(config, [image.content.read(layer.digest) for layer in manifest.layers])
    return {key: value for key, value in facts.items() if key not in LEFT_BY_BUILDAH}


async def store_base(cache: BuildCache, archive: Path) -> None:
    write_archive(archive, [layer_of(IMAGE)], name=IMAGE, config={"Env": [PATH], "Cmd": COMMANDS[IMAGE]})
    async with cache.locked(is_shared=True):
        cache.remember_image(f"pulled docker.io/library/{IMAGE}", load_image(archive, cache.content))


@contextlib.contextmanager
def buildah() -> Iterator[Builder]:
    """Build as ``sextant compose``, ``dev`` and ``image build`` do, which needs no cluster."""
    with tempfile.TemporaryDirectory(prefix="buildah-") as name, mock.patch.dict(os.environ, SEXTANT_BUILDER="buildah"):
        cache = BuildCache(Path(name, "cache"), Path(name, "runtime"), Access(), lambda _line: None)
        asyncio.run(store_base(cache, Path(name, "base.tar")))
        yield lambda case, context: asyncio.run(build_with_buildah(cache, case, context))


@contextlib.contextmanager
def buildkit() -> Iterator[Builder]:
    with buildkit_engine() as engine:
        yield partial(build_on, engine)


BUILDERS = {"buildah": buildah, "buildkit": buildkit}


def judge(case: Case, real: Engine, ours: Builder, *, may_refuse: bool) -> tuple[str, list[str]]:
    """Return "same", "invalid" (both fail), "refused" or "different", and the details."""
    with tempfile.TemporaryDirectory(prefix="context-") as name:
        case.write(context := Path(name))
        with ThreadPoolExecutor(1) as pool:
            dockers = pool.submit(build_on, real, case, context)
            found = ours(case, context)
            expected = dockers.result()
    if isinstance(expected, str):
        return (
            ("invalid", [expected[-200:]])
            if isinstance(found, str)
            else ("different", [f"only Docker fails: {expected}"])
        )
    if isinstance(found, str):
        return "refused" if may_refuse and REMEDY in found else "different", [f"only Sextant fails: {found}"]
    details = differences(expected, found)
    return "different" if details else "same", details
