"""The images in which the catalogue's tasks run, made of this machine's own programs, so that no other is pulled."""

import asyncio
import compileall
import hashlib
import py_compile
import shutil
import sys
import tempfile
import zipfile
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.addons.pipelines.catalogue import catalogue_text
from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.programs import find_program, output_of
from sextant._shared.images.building.builder import build_image, extend_image
from sextant._shared.images.building.host import CA_BUNDLE, ca_bundle
from sextant._shared.images.building.layers import Entry, Tree, tree_of
from sextant._shared.images.building.python import PACKAGES, bytecode_of, pip_command
from sextant._shared.images.building.recipe import FromHost, Recipe
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError, PermissionDeniedError
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access
from sextant._tools.project.errors import DevError

_GIT = ("busybox", "git", "git-remote-http", "git-remote-https")
_PROGRAMS = {"tools": (*_GIT, "ldd"), "go": _GIT, "buildah": ("busybox", "buildah")}
_GOROOT = "/usr/local/go"
_CONTAINERS_POLICY = b'{"default": [{"type": "insecureAcceptAnything"}]}'
"""buildah needs such a file. It only reads images that Sextant hands to it."""
_NO_NETAVARK = b"#!/bin/sh\necho 'RUN can use only the network of its pod' >&2\nexit 1\n"
"""Newer buildah refuses to build without this helper, although it runs it only to give ``RUN`` another network."""


def image_kind(task: str) -> str:
    """Return which of the images a task of the catalogue runs in."""
    return "go" if task.startswith("go-") else "buildah" if task.startswith("build-dockerfile") else "tools"


@dataclass(frozen=True, slots=True)
class ToolImages:
    registry: str
    access: Access
    progress: Progress
    rebuilds: bool = False

    async def ensure(self, kind: str, built: str = "") -> str:
        """Return ``NAME@DIGEST`` of an image for these versions of the tools.

        The registry's is taken only if it is the one that an earlier call has ``built``, since steps can push too.
        """
        versions = [code_fingerprint(), sys.version, catalogue_text("tools")]  # the tasks call the image's own sextant
        for program in {"tools": ("busybox", "git"), "go": ("busybox", "go"), "buildah": ("busybox", "buildah")}[kind]:
            if not (path := find_program(program)):
                raise DevError(f"the pipeline's steps need {program}: install it, or name an image with --tools-image")
            versions.append(str(Path(path).stat().st_mtime))  # noqa: ASYNC240 - one call
        tag = hashlib.sha256(str(versions).encode()).hexdigest()[:12]
        async with self.access.open(parse_reference(f"{self.registry}/sextant/{kind}:{tag}")) as repository:
            try:
                top = None if self.rebuilds else await repository.resolve()
            except NotFoundError, PermissionDeniedError:  # some registries deny what does not exist yet
                top = None
            if top is None or str(repository.reference.with_digest(top.digest)) != built:
                self.progress(f"building {repository.reference} from this machine's programs")
                with tempfile.TemporaryDirectory(prefix="sextant-image-", dir=parent_for_large_files()) as work:
                    image = await self._build(kind, Path(work))
                    await image.push(repository)
                top = image.top
            return str(repository.reference.with_digest(top.digest))

    async def _build(self, kind: str, work: Path) -> LocalImage:
        host = FromHost(_PROGRAMS[kind], None if kind == "go" else ("sextant-cloud",))
        base = await build_image(Recipe(host=host), work, ContentStore(work / "content"), self.access)
        settings = Recipe()
        if kind == "go":
            tree = await _go_toolchain()
            settings.env = {"PATH": f"{_GOROOT}/bin:/usr/bin", "GOROOT": _GOROOT, "CGO_ENABLED": 0}
            settings.env["GOTOOLCHAIN"] = "local"  # a toolchain line only suggests a version
        elif kind == "buildah":
            tree = {"/etc/containers/policy.json": Entry(_CONTAINERS_POLICY, 0o644), "/var/tmp": Entry(mode=0o1777)}  # noqa: S108 - in the image
            tree["/usr/libexec/podman/netavark"] = Entry(_NO_NETAVARK, 0o755)
        else:
            settings.env = {"PIP_CERT": CA_BUNDLE} if ca_bundle() else {}  # pip's own list lacks a company's authority
            location = (await output_of(*pip_command(), "--version")).decode().partition(" from ")[2]
            tree = await asyncio.to_thread(_pip, Path(location.rpartition(" (python")[0]), work / "site/pip")
        return await asyncio.to_thread(extend_image, base, {kind: tree}, settings)


async def _go_toolchain() -> Tree:
    root = Path((await output_of(find_program("go"), "env", "GOROOT")).decode().strip())
    tree = Tree()
    for name in ("VERSION", "go.env", "bin", "lib", "pkg", "src"):
        if (root / name).exists():
            tree |= tree_of((root / name).resolve(), f"{_GOROOT}/{name}", ("testdata", "*_test.go"))
    return {path: entry for path, entry in tree.items() if not path.startswith(f"{_GOROOT}/src/cmd")}


def _pip(package: Path, copy: Path) -> Tree:
    """Return the layer entries of pip with its bytecode. Its ``package`` is a directory, or lies in a wheel."""
    if package.is_dir():
        shutil.copytree(package, copy)
    else:
        with zipfile.ZipFile(package.parent) as wheel:
            wheel.extractall(copy.parent)
    compileall.compile_dir(copy, quiet=2, invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
    tree = tree_of(copy, f"{PACKAGES}/pip")
    return tree | bytecode_of(tree)
