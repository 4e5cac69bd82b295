"""The model repository: a directory with Triton's layout (``NAME/VERSION/model.onnx``) or plain ``NAME.onnx`` files."""

import asyncio
import logging
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from sextant._cluster.addons.inference.catalogue import Catalogue
from sextant._cluster.addons.inference.errors import InferenceError, UnknownModelError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.modelconfig import FILE_NAME, file_in, read_config
from sextant._cluster.addons.inference.session import DEFAULT_BACKEND, Backend, external_data

_VERSION = re.compile("0|[1-9][0-9]{0,17}")

logger = logging.getLogger("sextant.inference")


class Stamp(NamedTuple):
    """The file metadata used to detect changes."""

    path: Path
    size: int
    changed_ns: int


type Stamps = frozenset[Stamp]


@dataclass(slots=True)
class LoadedModel:
    """The versions of one model that are in service, oldest first, and why others are not."""

    models: dict[str, Model] = field(default_factory=dict)
    problem: str = ""
    stamps: dict[str, Stamps] | None = None
    """By version, the files as they were at the last attempt."""
    failures: dict[str, str] = field(default_factory=dict)


class Repository:
    """Syncs the catalogue with a model directory. If a version fails to load, the earlier ones are served."""

    def __init__(
        self,
        directory: Path | None,
        catalogue: Catalogue,
        canary: Mapping[str, int],
        backend: Backend = DEFAULT_BACKEND,
    ) -> None:
        self._directory = directory
        self._catalogue = catalogue
        self._canary = canary
        self._backend = backend
        self._loaded: dict[str, LoadedModel] = {}
        self._lock = asyncio.Lock()

    def places(self) -> dict[str, Path]:
        """Return each model's file or folder."""
        return places_in(self._directory) if self._directory else {}

    def warn_of_unknown_canaries(self) -> None:
        for name in sorted(self._canary.keys() - self.places().keys()):
            logger.warning("model %s: canary has no effect while it is not in the model repository", name)

    async def sync(self) -> None:
        """Load new and changed models, and unload the removed ones."""
        places = self.places()
        for name in self._loaded.keys() - places.keys():
            await self.unload(name)
        for name, place in places.items():
            await self._load(name, place)

    async def load(self, name: str) -> None:
        """Load a model, also if it failed before with the same files."""
        if (place := self.places().get(name)) is None:
            raise UnknownModelError(f"failed to load '{name[:200]}': it is not in the model repository")
        await self._load(name, place, retries=True)
        if problem := self._catalogue.problems.get(name):
            raise InferenceError(f"failed to load '{name}': {problem}")

    async def unload(self, name: str) -> None:
        async with self._lock:
            if self._loaded.pop(name, None) is not None:
                self._catalogue.withdraw(name)

    async def _load(self, name: str, place: Path, *, retries: bool = False) -> None:
        async with self._lock:
            before = self._loaded.get(name, LoadedModel())
            after = await asyncio.to_thread(load_versions, place, before, self._backend, retries=retries)
            self._loaded[name] = after
            if after.models != before.models:
                self._catalogue.serve(name, after.models, self._canary.get(name, 100))
                providers = ", ".join([*after.models.values()][-1].providers)
                logger.info("model %s is ready, versions %s, on %s", name, ", ".join(after.models), providers)
                if name in self._canary and len(after.models) == 1:
                    logger.warning("model %s: canary has no effect while only one version is served", name)
            if not after.problem:
                self._catalogue.problems.pop(name, None)
                return
            self._catalogue.problems[name] = after.problem
            if after.problem != before.problem:
                logger.warning("model %s: %s", name, after.problem)


def load_versions(
    place: Path,
    before: LoadedModel,
    backend: Backend = DEFAULT_BACKEND,
    *,
    retries: bool = False,
    limit: int = 0,
    check: Callable[[Path], Path] = Path,
) -> LoadedModel:
    """Load the versions of the model at ``place`` whose files differ from ``before``. This blocks.

    A version that fails keeps its earlier contents, or else gives its place in the version policy to an older one.
    ``retries`` also tries unchanged failures again. At most ``limit`` versions are loaded, if it is not 0. ``check``
    may refuse each file before it is read.
    """
    stamps = None
    try:
        if (stamps := _stamps(place)) == before.stamps and not retries:
            return before
        config = _config(place, check)
        folders, count = _candidates(place, config)
    except (InferenceError, OSError) as error:
        return LoadedModel(before.models, str(error), stamps, dict.fromkeys(before.models, str(error)))
    after = LoadedModel(stamps=stamps)
    for version, folder in reversed(folders.items()):
        is_unchanged = stamps.get(version) == (before.stamps or {}).get(version)
        model = before.models.get(version)
        if is_unchanged and version in before.failures and not retries:
            after.failures[version] = before.failures[version]
        elif not is_unchanged or model is None or version in before.failures:
            try:
                model = Model(check(_file_in(folder, config.default_model_filename)), config, place, backend)
            except (InferenceError, OSError) as error:
                after.failures[version] = str(error)
        if model is not None:
            after.models = {version: model, **after.models}
        if len(after.models) == (limit or count):
            break
    after.models = after.models or before.models
    for version, cause in list(after.failures.items())[:1]:
        after.problem = cause if len(folders) == 1 else f"version {version}: {cause}"
    return after


def _stamps(place: Path) -> dict[str, Stamps]:
    """Return the stamps of each version's files, which include those that all versions share."""
    if place.is_file():
        stamp = _stamp(place)
        return {"1": frozenset({stamp, *(_stamp(place.parent / name) for name in _external_data(stamp))})}
    folders = _version_folders(place)
    shared = frozenset(_stamps_below(path for path in place.iterdir() if path not in folders.values()))
    return {version: shared.union(_stamps_below([folder])) for version, folder in folders.items()} or {"1": shared}


def _stamps_below(paths: Iterable[Path], depth: int = 8) -> Iterator[Stamp]:
    for path in paths:
        if path.name.startswith("."):  # such as an editor's swap file, or what rsync is still copying
            continue
        if not path.is_dir():
            yield _stamp(path)
        elif depth and (depth > 7 or not path.is_symlink()) and os.access(path, os.R_OK):
            yield from _stamps_below(path.iterdir(), depth - 1)


def _stamp(path: Path) -> Stamp:
    try:
        found = path.stat()
    except OSError:  # the attempt to load it reports the cause
        return Stamp(path, -1, 0)
    return Stamp(path, found.st_size, found.st_ctime_ns)


@lru_cache(maxsize=1024)
def _external_data(stamp: Stamp) -> set[Path]:
    return external_data(stamp.path)


def places_in(directory: Path) -> dict[str, Path]:
    """Scan a model repository and return each model's file or folder, by model name."""
    visible = sorted(path for path in directory.iterdir() if not path.name.startswith((".", "__MACOSX", "lost+found")))
    files = {path.stem: path for path in visible if _is_model(path)}
    return files | {path.name: path for path in visible if path.is_dir()}


def _config(place: Path, check: Callable[[Path], Path]) -> Any:
    config = read_config(check(place / FILE_NAME))
    if config.name not in ("", place.name):
        logger.warning(
            "%s: the name %.200r has no effect, as it is not the directory's", place / FILE_NAME, config.name
        )
    return config


def _version_folders(place: Path) -> dict[str, Path]:
    numbered = [path for path in place.iterdir() if _VERSION.fullmatch(path.name) and path.is_dir()]
    return {path.name: path for path in sorted(numbered, key=lambda path: int(path.name))}


def _candidates(place: Path, config: Any) -> tuple[dict[str, Path], int]:
    """Return the folders that the version policy admits, oldest first, and how many of the newest are served."""
    if place.is_file():
        return {"1": place}, 1
    for path in place.iterdir():
        if path.name.isdecimal() and not _VERSION.fullmatch(path.name):
            logger.warning("%s is ignored: a version is a number without leading zeros", path)
    folders, policy = _version_folders(place) or {"1": place}, config.version_policy
    if policy.HasField("specific"):
        folders = {name: folder for name, folder in folders.items() if int(name) in policy.specific.versions}
    if not folders:
        raise InferenceError(f"{place} has none of the versions that its {FILE_NAME} names")
    is_latest = not (policy.HasField("specific") or policy.HasField("all"))
    return folders, (policy.latest.num_versions or 1) if is_latest else len(folders)


def _file_in(folder: Path, name: str) -> Path:
    if folder.is_file():
        return folder
    usual = folder / (name or "model.onnx")
    if "/" in name or "\0" in name or name == "..":
        usual = file_in(folder, name)
    if usual.is_dir():
        return usual / "model.onnx"
    found = [usual] if name or usual.exists() else list(filter(_is_model, folder.iterdir()))
    if len(found) != 1:
        raise InferenceError(f"{folder} has no model.onnx and {len(found)} other .onnx files")
    return found[0]


def _is_model(path: Path) -> bool:
    return path.suffix.lower() == ".onnx" and not path.name.startswith(".")
