"""The file configuration source: loads objects from manifests, and watches a directory of them."""

import copy
import logging
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import (
    CHEAP_ITEMS,
    LONG_SLICE_SECONDS,
    checkpoint,
    run_in_slices,
    with_checkpoints,
)
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._systems.mesh.model.config import Config, config_of
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, kind_of
from sextant._systems.mesh.model.push_context import Key, World
from sextant._systems.mesh.model.service_registry import declared_by
from sextant._systems.mesh.validation.checks import admit
from sextant._systems.mesh.validation.schemas import schema_of

POLL_SECONDS: Final = 1.0
_NEWEST: Final = "9999"

logger = logging.getLogger("sextant.mesh")


class ManifestError(SextantError):
    """A manifest is malformed, or is not a valid object of its kind."""


def configs_of(documents: Iterable[Any], namespace: str = "default") -> Iterator[Config]:
    """Parse manifests and yield the objects that the mesh uses, with the API server's defaults applied.

    Raises:
        ManifestError: one is malformed.

    """
    for document in filter(None, documents):
        if not isinstance(document, dict):
            raise ManifestError(f"a manifest must be an object, not {document!r:.80}")
        if str(document.get("kind")).endswith("List"):
            yield from configs_of(document.get("items") or (), namespace)
        elif kind := kind_of(document):
            yield _config(kind, copy.deepcopy(document), namespace)


def _config(kind: str, document: Any, namespace: str) -> Config:
    try:
        document["metadata"] = {
            "namespace": namespace,
            **document["metadata"],
            "name": str(document["metadata"]["name"]),
        }
        if kind in CUSTOM_KINDS:
            schema_of(kind).default(document)
        config = config_of(kind, document)
        if kind == "Service":
            declared_by(World(), config)
    except (KeyError, TypeError, AttributeError, ValueError) as error:
        cause = f"{error} is missing" if isinstance(error, KeyError) else str(error)
        raise ManifestError(f"malformed {document['kind']} {document.get('metadata', '')!s:.200}: {cause}") from error
    return config


def apply(world: World, configs: Iterable[Config]) -> list[str]:
    """Apply objects like ``kubectl apply``, keeping creation times and Service addresses. Return the rejections."""
    refusals = []
    for config in configs:
        old = world.peek(*config.key)
        kept = {key: old.spec[key] for key in old.spec.keys() & {"clusterIP", "clusterIPs"}} if old else {}
        new = replace(config, spec={**kept, **config.spec}, created=old.created if old else config.created or _NEWEST)
        refusals += [f"{config.origin}: {reason}" for reason in admit(world, new, is_strict=True)]
    return refusals


def withdraw(world: World, key: Key) -> None:
    world.rejected.pop(key, None)
    world.remove(key)


class DirectorySource:
    """Watches a directory of manifests. An unreadable file or directory keeps its previous objects.

    On the first read it is an error instead, because the file may contain security policies.
    """

    def __init__(self, directory: Path, world: World, changed: Callable[[str], None]) -> None:
        self._directory = directory
        self._world = world
        self._changed = changed
        self._stamps: dict[Path, tuple[int, int] | None] = {}
        self._configs: dict[Path, list[Config]] = {}
        self._applied: dict[Key, Config] = {}
        self._is_applied = True
        self._has_started = False
        self._unlisted: set[str] = set()

    def read(self) -> None:
        self._apply(*self._find_changes())

    async def follow(self, clock: Clock) -> None:
        """Read the files in time slices, and apply their changes in one step, so that no proxy gets a part of them."""
        async for attempt in every(POLL_SECONDS, "mesh configuration files", clock, logger):
            with attempt:
                self._apply(*await run_in_slices(self._find_changes, is_repeatable=True, seconds=LONG_SLICE_SECONDS))

    def _find_changes(self) -> tuple[list[Key], list[Config]]:
        """Return the objects that are gone, and those that have changed. It may be abandoned and started again."""
        configs = {path: self._read_file(path) for path in self._list()}
        if configs.keys() != self._configs.keys():
            self._is_applied = False
        self._configs = configs
        self._has_started = True
        if self._is_applied:
            return [], []
        before, after = self._applied, _by_key(configs)
        gone = [key for key in with_checkpoints(before, CHEAP_ITEMS) if key not in after]
        objects = with_checkpoints(after.items(), CHEAP_ITEMS)
        changed = [one for key, one in objects if (old := before.get(key)) is not one and old != one]
        self._applied, self._is_applied = after, True
        return gone, changed

    def _apply(self, gone: list[Key], changed: list[Config]) -> None:
        for key in gone:
            withdraw(self._world, key)
        for refusal in apply(self._world, changed):
            logger.warning("refused %s", refusal)
        if gone or changed:
            self._changed("")

    def _list(self) -> list[Path]:
        """Return the manifests, and those last seen in the directories that cannot be listed."""
        errors: list[OSError] = []
        walk = os.walk(self._directory, onerror=errors.append)
        paths = {Path(folder, name) for folder, _, names in walk for name in names}
        for error in errors:
            if not self._has_started and Path(error.filename).name != "lost+found":
                raise ManifestError(f"cannot read {error.filename}: {error}") from error
            if error.filename not in self._unlisted:
                logger.warning("keeping the objects of %s: %s", error.filename, error)
            paths.update(path for path in self._configs if path.is_relative_to(error.filename))
        self._unlisted = {error.filename for error in errors}
        return sorted(path for path in paths if path.suffix in (".yaml", ".yml", ".json"))

    def _read_file(self, path: Path) -> list[Config]:
        if any(map(path.is_relative_to, self._unlisted)):
            return self._configs.get(path, [])
        stamp = self._stamps.get(path)
        try:
            stat = path.stat()
            stamp = stat.st_mtime_ns, stat.st_size
            if path not in self._configs or self._stamps.get(path) != stamp:
                documents = yamlio.load_all(path.read_bytes(), checkpoint=checkpoint)
                self._configs[path] = list(with_checkpoints(configs_of(documents)))
                self._is_applied = False
        except (OSError, SextantError) as error:
            if not self._has_started and not path.name.startswith(".") and os.path.lexists(path):
                raise ManifestError(f"cannot read {path}: {error}") from error
            logger.warning("cannot read %s: %s", path, error)
        self._stamps[path] = stamp
        return self._configs.get(path, [])


def _by_key(files: Mapping[Path, list[Config]]) -> dict[Key, Config]:
    return {config.key: config for configs in files.values() for config in with_checkpoints(configs, CHEAP_ITEMS)}
