"""The model repository: a directory with Triton's layout (``NAME/VERSION/model.onnx``) or plain ``NAME.onnx`` files."""

import asyncio
import json
import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from google.protobuf import text_format

from sextant.addons.inference.catalogue import Catalogue
from sextant.addons.inference.errors import InferenceError, UnknownModelError
from sextant.addons.inference.messages import message
from sextant.addons.inference.model import Model

logger = logging.getLogger("sextant.inference")


class Stamp(NamedTuple):
    """The file metadata used to detect changes."""

    path: Path
    size: int
    changed_ns: int


class Repository:
    """Syncs the catalogue with a model directory. If a model fails to load, its earlier versions stay in service."""

    def __init__(self, directory: Path | None, catalogue: Catalogue, canary: Mapping[str, int]) -> None:
        self._directory = directory
        self._catalogue = catalogue
        self._canary = canary
        self._tried: dict[str, dict[str, Stamp]] = {}
        self._loaded: dict[str, dict[Stamp, Model]] = {}
        self._lock = asyncio.Lock()

    def places(self) -> dict[str, Path]:
        """Return each model's file or folder."""
        return places_in(self._directory) if self._directory else {}

    async def sync(self) -> None:
        """Load new and changed models, and unload the removed ones."""
        places = self.places()
        for name in self._tried.keys() - places.keys():
            await self.unload(name)
        for name, place in places.items():
            await self._load(name, place)

    async def load(self, name: str) -> None:
        if (place := self.places().get(name)) is None:
            raise UnknownModelError(f"failed to load '{name[:200]}': it is not in the model repository")
        self._tried.pop(name, None)
        await self._load(name, place)
        if problem := self._catalogue.problems.get(name):
            raise InferenceError(f"failed to load '{name}': {problem}")

    async def unload(self, name: str) -> None:
        async with self._lock:
            if self._tried.pop(name, None) is not None:
                self._loaded.pop(name, None)
                self._catalogue.withdraw(name)

    async def _load(self, name: str, place: Path) -> None:
        async with self._lock:
            stamps: dict[str, Stamp] = {}
            try:
                stamps = {
                    version: Stamp(file, file.stat().st_size, file.stat().st_ctime_ns)
                    for version, file in model_files(place).items()
                }
                if stamps == self._tried.get(name):
                    return
                known = self._loaded.get(name, {})
                models = {
                    stamp: known[stamp] if stamp in known else await asyncio.to_thread(Model, stamp.path)
                    for stamp in stamps.values()
                }
            except (InferenceError, OSError) as error:
                if self._catalogue.problems.get(name) != str(error):
                    logger.warning("model %s: %s", name, error)
                self._catalogue.problems[name] = str(error)
                return
            finally:
                self._tried[name] = stamps
            self._loaded[name] = models
            self._catalogue.serve(
                name, {version: models[one] for version, one in stamps.items()}, self._canary.get(name, 100)
            )
            logger.info("model %s is ready, versions %s", name, ", ".join(stamps))


def places_in(directory: Path) -> dict[str, Path]:
    """Scan a model repository and return each model's file or folder, by model name."""
    visible = sorted(path for path in directory.iterdir() if not path.name.startswith((".", "__MACOSX", "lost+found")))
    files = {path.stem: path for path in visible if _is_model(path)}
    return files | {path.name: path for path in visible if path.is_dir()}


def model_files(place: Path) -> dict[str, Path]:
    """Return a model's ONNX files by version, oldest first. ``place`` is its file or folder in the repository."""
    if place.is_file():
        return {"1": place}
    config = _read_config(place / "config.pbtxt")
    folders = {int(path.name): path for path in place.iterdir() if path.name.isdecimal() and path.is_dir()} or {
        1: place
    }
    versions, policy = sorted(folders), config.version_policy
    if policy.HasField("specific"):
        versions = [version for version in versions if version in policy.specific.versions]
    elif not policy.HasField("all"):
        versions = versions[-(policy.latest.num_versions or 1) :]
    if not versions:
        raise InferenceError(f"{place} has none of the versions that its config.pbtxt names")
    return {str(version): _file_in(folders[version], config.default_model_filename) for version in versions}


def _file_in(folder: Path, name: str) -> Path:
    usual = folder / (name or "model.onnx")
    if usual.is_dir():
        return usual / "model.onnx"
    found = [usual] if name or usual.exists() else list(filter(_is_model, folder.iterdir()))
    if len(found) != 1:
        raise InferenceError(f"{folder} has no model.onnx and {len(found)} other .onnx files")
    return found[0]


def _is_model(path: Path) -> bool:
    return path.suffix.lower() == ".onnx" and not path.name.startswith(".")


def _read_config(file: Path) -> Any:
    """Read a model's Triton configuration, rejecting unsupported settings that would change results."""
    data = file.read_bytes() if file.exists() else b"version_policy { all {} }"
    try:
        config = text_format.Parse(data.decode(json.detect_encoding(data), "replace"), message("ModelConfig")())
    except text_format.ParseError as error:
        raise InferenceError(f"{file}:{error}") from error
    refused = [key for key in ("sequence_batching", "ensemble_scheduling") if config.HasField(key)]
    refused += ["reshape" for tensor in (*config.input, *config.output) if tensor.HasField("reshape")]
    if refused:
        raise InferenceError(f"{file}: {refused[0]} is not supported")
    return config
