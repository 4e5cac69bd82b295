"""The builders that are compared, and the verdict on one case."""

import asyncio
import contextlib
import hashlib
import itertools
import json
import os
import shlex
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest import mock

from sextant._shared.foundation.errors import SextantError
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerfile_builders import build_dockerfile, clear_cache
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import write_archive
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.remote.access import Access
from tests.support.docker.buildkit import PROGRAMS, buildkit_engine, docker
from tests.support.docker.dockerfiles.comparison import Facts, differences, facts_from, facts_of
from tests.support.docker.dockerfiles.generator import Case
from tests.support.docker.engines import MIRROR, Engine, serving
from tests.support.docker.images import COMMANDS, IMAGE, PATH, layer_of

Builder = Callable[[Case, Path], Facts | str]
"""Builds a case in its context, and returns the image's facts or the error."""
CASES_PER_STORAGE = 15
"""Each step of buildah reads all images in its storage."""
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
        return facts_from(config, [image.content.read(layer.digest) for layer in manifest.layers])


async def start_afresh(cache: BuildCache, archive: Path) -> None:
    """Leave only the base image in the cache."""
    async with cache.locked():
        await clear_cache(cache)
    write_archive(archive, [layer_of(IMAGE)], name=IMAGE, config={"Env": [PATH], "Cmd": COMMANDS[IMAGE]})
    async with cache.locked(is_shared=True):
        cache.remember_image(f"pulled docker.io/library/{IMAGE}", load_image(archive, cache.content))


@contextlib.contextmanager
def buildah() -> Iterator[Builder]:
    """Build as ``sextant compose``, ``dev`` and ``image build`` do, which needs no cluster."""
    with tempfile.TemporaryDirectory(prefix="buildah-") as name, mock.patch.dict(os.environ, SEXTANT_BUILDER="buildah"):
        cache = BuildCache(Path(name, "cache"), Path(name, "runtime"), Access(), lambda _line: None)
        numbers = itertools.count()

        def build(case: Case, context: Path) -> Facts | str:
            if next(numbers) % CASES_PER_STORAGE == 0:
                asyncio.run(start_afresh(cache, Path(name, "base.tar")))
            return asyncio.run(build_with_buildah(cache, case, context))

        yield build


@contextlib.contextmanager
def buildkit() -> Iterator[Builder]:
    with buildkit_engine() as engine:
        yield partial(build_on, engine)


BUILDERS = {"buildah": buildah, "buildkit": buildkit}


def build_with_buildctl(engine: Engine, address: str, case: Case, context: Path) -> Facts | str:
    archive = engine.cluster.root / "plain.tar"
    command = [str(PROGRAMS / "buildctl"), f"--addr={address}", "build", "--frontend=dockerfile.v0"]
    command += [f"--local=context={context}", f"--local=dockerfile={context}", f"--opt=target={case.target}"]
    command += [f"--opt=build-arg:{key}={value}" for key, value in case.arguments.items()]
    result = engine.cluster.run([*command, f"--output=type=docker,dest={archive}"], env=engine.variables, timeout=300)
    return result.err if result.code else facts_of(archive.read_bytes())


@contextlib.contextmanager
def plain_buildkit(engine: Engine) -> Iterator[Builder]:
    """Run the engine's release of BuildKit on the host of ``engine``, with its OCI worker and nothing of Sextant."""
    root = engine.cluster.root
    address = f"unix://{root}/plain.sock"
    settings = root / "plain.toml"
    settings.write_text(f'registry."docker.io".mirrors = ["{MIRROR}"]\nregistry."{MIRROR}".http = true\n')
    command = [*engine.cluster.prefix, str(PROGRAMS / "buildkitd"), f"--config={settings}", f"--addr={address}"]
    command += [f"--root={root}/plain", "--containerd-worker=false", "--oci-worker-net=host"]
    with serving(command, root / "plain.log", "running server"):
        yield partial(build_with_buildctl, engine, address)


def remembering(builder: Builder, folder: Path) -> Builder:
    """Return a builder that keeps each result in ``folder``, and builds no case twice."""

    def build(case: Case, context: Path) -> Facts | str:
        file = folder / hashlib.sha256(repr(case).encode()).hexdigest()
        if not file.exists():
            file.write_text(json.dumps(builder(case, context)))
        return json.loads(file.read_text())

    folder.mkdir(parents=True, exist_ok=True)
    return build


def judge(case: Case, dockers: Builder, plain: Builder, ours: Builder, *, may_refuse: bool) -> tuple[str, list[str]]:
    """Return "same", "invalid" (both fail), "refused", "newer" or "different", and the details.

    Docker has an older BuildKit than the engine. The verdict is "newer" if we differ from it as ``plain`` does.
    """
    with tempfile.TemporaryDirectory(prefix="context-") as name:
        case.write(context := Path(name))
        with ThreadPoolExecutor(1) as pool:
            expected = pool.submit(dockers, case, context)
            found = ours(case, context)
            verdict, details = compare(expected.result(), found, may_refuse=may_refuse)
        if verdict == "different" and is_explained(expected.result(), plain(case, context), found):
            return "newer", details
    return verdict, details


def is_explained(older: Facts | str, newer: Facts | str, found: Facts | str) -> bool:
    """Whether we fail as the newer BuildKit does, or have each fact as one of the two has it."""
    if isinstance(found, str) or isinstance(newer, str):
        return isinstance(found, str) and isinstance(newer, str)
    older = newer if isinstance(older, str) else older
    return all(found.get(key) in (older.get(key), newer.get(key)) for key in {*found, *older, *newer})


def compare(expected: Facts | str, found: Facts | str, *, may_refuse: bool) -> tuple[str, list[str]]:
    if isinstance(expected, str) and isinstance(found, str):
        return "invalid", [expected[-200:]]
    if isinstance(expected, str):
        return "different", [f"only Docker fails: {expected[-200:]}"]
    if isinstance(found, str):
        return "refused" if may_refuse and REMEDY in found else "different", [f"only Sextant fails: {found}"]
    details = differences(expected, found)
    return "different" if details else "same", details
