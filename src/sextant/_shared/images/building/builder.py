"""Building an image from a recipe: the base layers, then one each for host files, the project and copied files."""

import asyncio
import io
import logging
import posixpath
from collections.abc import Mapping
from pathlib import Path

import orjson

from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.host import host_layer, shared_libraries
from sextant._shared.images.building.layers import Tree, opened_by, store_layer, tree_of
from sextant._shared.images.building.python import PACKAGES, project_tree
from sextant._shared.images.building.recipe import SCRATCH, FromHost, Recipe
from sextant._shared.images.building.steps import UNCONFINED, Launcher
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.local import LocalImage, load_image, open_layer, pull_image, store_file
from sextant._shared.images.oci.manifest import (
    OCI_CONFIG,
    OCI_MANIFEST,
    Descriptor,
    load_object,
    oci_layer,
    parse_config,
    write_manifest,
)
from sextant._shared.images.oci.platform import check_config, host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access

_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_EPOCH = "1970-01-01T00:00:00Z"

logger = logging.getLogger("sextant.images")


async def build_image(
    recipe: Recipe,
    directory: Path,
    content: ContentStore,
    access: Access,
    base: LocalImage | None = None,
    launcher: Launcher = UNCONFINED,
    output: Path | None = None,
) -> LocalImage:
    """Build an image from a recipe for the host's platform. The recipe's paths are relative to ``directory``.

    ``base`` is the recipe's base image, if the caller already has it in ``content``. ``launcher`` starts pip.
    ``output`` is the file that the image is going to be saved to, which is left out of it.
    """
    draft = _Draft(content, launcher)
    if recipe.base != SCRATCH and recipe.host:
        raise InvalidArgumentError(
            f"host brings this machine's C library, which would break {recipe.base}: give base or host"
        )
    if base:
        draft.start_from(base)
    elif recipe.base_is_archive:
        draft.start_from(await asyncio.to_thread(load_image, directory / recipe.base, content))
    elif recipe.base != SCRATCH:
        async with access.open(parse_reference(recipe.base)) as repository:
            draft.start_from(await pull_image(repository, content, host_platform()))
        draft.annotations["org.opencontainers.image.base.name"] = str(repository.reference)
    return await asyncio.to_thread(draft.finish, recipe, directory, output)


def extend_image(base: LocalImage, layers: Mapping[str, Tree], settings: Recipe) -> LocalImage:
    """Return the image ``base`` with ``layers`` added, and with the command and environment of ``settings``.

    The keys of ``layers`` name them in the image history.
    """
    draft = _Draft(base.content)
    draft.start_from(base)
    for name, tree in layers.items():
        draft.add(tree, name)
    return draft.finish(settings, Path())


def is_output(file: object, output: Path | None) -> bool:
    """Whether ``file`` is a path of the archive that an earlier build has written to ``output``."""
    return bool(output and isinstance(file, Path) and file.name == output.name and file.resolve() == output.resolve())


class _Draft:
    def __init__(self, content: ContentStore, launcher: Launcher = UNCONFINED) -> None:
        platform = host_platform()
        self.annotations: dict[str, str] = {}
        self._content, self._launcher = content, launcher
        self._layers: list[Descriptor] = []
        self._env = {"PATH": _PATH}
        self._process: JSONObject = {}
        self._config: JSONObject = {
            "architecture": platform.architecture,
            "os": platform.os,
            "history": [],
            "rootfs": {"type": "layers", "diff_ids": []},
        }

    def start_from(self, base: LocalImage) -> None:
        manifest = base.manifest(host_platform())
        data = self._content.read(manifest.config.digest)
        checked = parse_config(data, len(manifest.layers))
        check_config(checked.os, checked.architecture, checked.variant, host_platform())
        self._config, self._process = load_object(data, "image config"), checked.process
        self._config["history"] = self._config.get("history") or [{} for _ in manifest.layers]
        self._env |= dict(variable.partition("=")[::2] for variable in self._process.get("Env") or ())
        self._layers = list(map(oci_layer, manifest.layers))
        self.annotations["org.opencontainers.image.base.digest"] = base.top.digest

    def finish(self, recipe: Recipe, directory: Path, output: Path | None = None) -> LocalImage:
        host = recipe.host
        if recipe.project and recipe.base == SCRATCH:
            host = FromHost(host.programs, host.python or ()) if host else FromHost(python=())
        if host:
            with work_directory() as work:
                tree, env = host_layer(host, self._launcher, Path(work))
                self.add(tree, "host")
            self._env |= env
        self._env |= {name: str(value) for name, value in recipe.env.items()}
        if recipe.project:
            self._add_project(recipe, directory)
        if recipe.project or (host and host.python):
            for name, first in (("PYTHONPATH", PACKAGES), ("PATH", f"{PACKAGES}/bin")):
                self._env[name] = ":".join(dict.fromkeys([first, *filter(None, self._env.get(name, "").split(":"))]))
        if recipe.files:
            ignore = DockerIgnore.load(directory)
            trees = (
                tree_of(directory / copy.source, copy.to, copy.exclude, copy.owner, ignore) for copy in recipe.files
            )
            entries = (pair for tree in trees for pair in opened_by(self._launcher.open_source, tree).items())
            self.add({path: entry for path, entry in entries if not is_output(entry.content, output)}, "files")
        if not self._layers:
            raise InvalidArgumentError("the image would be empty: give base, host, project or files")
        document = self._config | {"created": _EPOCH, "config": self._described(recipe)}
        config = store_file(self._content, io.BytesIO(orjson.dumps(document, option=orjson.OPT_SORT_KEYS)), OCI_CONFIG)
        manifest = write_manifest(config, self._layers, annotations=self.annotations)
        return LocalImage(self._content, store_file(self._content, io.BytesIO(manifest), OCI_MANIFEST))

    def _add_project(self, recipe: Recipe, directory: Path) -> None:
        if not (version := self._env.get("PYTHON_VERSION")):
            raise InvalidArgumentError(f"{recipe.base} does not say which Python it has: set PYTHON_VERSION under env")
        interpreter = "/usr/local/bin/python3" if recipe.base == SCRATCH else self._find_python(recipe.base)
        with work_directory() as work:
            tree = project_tree(recipe.project, directory, version, interpreter, Path(work), self._launcher)
            libraries = shared_libraries(tree, self._launcher, Path(work)) if recipe.base == SCRATCH else {}
            self.add(tree | libraries, "project")

    def _find_python(self, base: str) -> str:
        """Return the path of the Python interpreter on the base image's ``PATH``.

        Scripts name it directly, since the image may lack ``env``.
        """
        directories = self._env["PATH"].split(":")
        candidates = [posixpath.join(directory, name) for name in ("python3", "python") for directory in directories]
        present = set()
        for layer in self._layers:
            with open_layer(self._content.path(layer.digest)) as archive:
                present |= {posixpath.normpath(f"/{member.name.lstrip('/')}") for member in archive}
        if found := next((candidate for candidate in candidates if candidate in present), None):
            return found
        logger.warning("%s has no python3 on its PATH: the project's scripts will not start", base)
        return "/usr/bin/env python3"

    def add(self, tree: Tree, what: str) -> None:
        layer, diff_id = store_layer(tree, self._content)
        self._layers.append(layer)
        self._config["rootfs"]["diff_ids"].append(diff_id)
        self._config["history"].append({"created": _EPOCH, "created_by": f"sextant image build: {what}"})

    def _described(self, recipe: Recipe) -> JSONObject:
        ports: JSONObject = {str(port) if "/" in str(port) else f"{port}/tcp": {} for port in recipe.ports}
        given = {
            "Entrypoint": recipe.entrypoint,
            # as in a Dockerfile, a new entry point ends the base's command
            "Cmd": recipe.command if recipe.entrypoint is None else recipe.command or [],
            "Env": [f"{name}={value}" for name, value in self._env.items()],
            "ExposedPorts": (self._process.get("ExposedPorts") or {}) | ports or None,
            "Labels": (self._process.get("Labels") or {}) | recipe.labels or None,
            "User": None if recipe.user is None else str(recipe.user),
            "WorkingDir": recipe.workdir,
        }
        return self._process | {name: value for name, value in given.items() if value is not None}
