"""Copies a kustomization and its inputs, so that kustomize can be run on an untrusted commit.

Left alone, kustomize follows ``..``, links and URLs wherever they lead. Here each reference is resolved first, and is
rewritten to name a copy: a file in the kustomization's own staged folder, or a base in a folder beside it. Kustomize
then runs with its load restrictor and without plug-ins. A staged folder is named by the digest of its files, which
include the names of its bases, so that one name stands for all the inputs of a build.
"""

import posixpath
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import parse_qs

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.downloads import location
from sextant._tools.plan.gitops.model import RenderError, digest
from sextant._tools.plan.gitops.sourceignore import SourceIgnore
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.tools import UnavailableError

type Inflate = Callable[[Path, Path, JSONObject, JSONObject], Awaitable[list[JSONObject]]]
"""Renders a chart, given the tree, the kustomization's folder, the entry of ``helmCharts`` and ``helmGlobals``."""

FILE_NAMES = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_MAX_DEPTH = 50
_BASES = ("resources", "bases", "components")
_PLUGINS = ("generators", "transformers", "validators")
_FILE_LISTS = ("crds", "configurations", "envs")
_PATCH_LISTS = ("patchesStrategicMerge", "paths")
_FILES = ("path", "env", "targetFilePath")
_SECTIONS = ("patches", "patchesJson6902", "replacements", "configMapGenerator", "secretGenerator")
_FIELDS = (
    *(*_BASES, *_PLUGINS, *_SECTIONS, "crds", "configurations", "patchesStrategicMerge", "openapi"),
    *("apiVersion", "kind", "metadata", "namePrefix", "nameSuffix", "namespace", "commonLabels", "labels", "vars"),
    *("commonAnnotations", "images", "imageTags", "replicas", "sortOptions", "generatorOptions", "buildMetadata"),
    *("helmGlobals", "helmCharts", "helmChartInflationGenerator"),
)
_BUILT_IN = re.compile(
    r"(ConfigMap|Secret)Generator|(Annotations|Hash|ImageTag|Label|Namespace|Patch|PatchJson6902|PatchStrategicMerge"
    r"|Prefix|Suffix|PrefixSuffix|Replacement|ReplicaCount|ValueAdd)Transformer"
)
_REMOTE = re.compile(r"(git::)?([a-z]+://|[\w-]+@[\w.-]+[:/]|github\.com[:/])", re.IGNORECASE)
_REPOSITORY_FORMS = (r"(.*?/_git/[^/]+)/*(.*)", r"(.*?)//(.*)", r"(.*?\.git)(?:/|$)(.*)", r"((?:[^/]+/){2}[^/]+)/?(.*)")


def kustomization_file(tree: Path, folder: Path) -> Path | None:
    found = [folder / name for name in FILE_NAMES if files.inside(tree, folder, name).is_file()]
    if len(found) > 1:
        raise RenderError(f"{files.shown(tree, folder)} has several kustomization files")
    return found[0] if found else None


def encoded(*values: JSONObject) -> bytes:
    return yamlio.dump_all(list(values)).encode()


def remote_base(url: str) -> tuple[str, str, str]:
    """Split kustomize's address of a remote base into the repository, the folder and the revision."""
    address, _, query = url.removeprefix("git::").partition("?")
    options = parse_qs(query)
    revision = (options.get("ref") or options.get("version") or [""])[0]
    scheme = "http" if address.startswith("http://") else "https"
    for form in _REPOSITORY_FORMS:
        if match := re.fullmatch(form, location(address)):
            return f"{scheme}://{match[1]}", match[2], revision
    return f"{scheme}://{location(address)}", "", revision


def repeats_in_resources(staged: Path, names: Mapping[str, str]) -> Iterator[str]:
    """Describe the keys that the resources of a staged folder and of its bases have twice."""
    kustomization = files.mapping((staged / FILE_NAMES[0]).read_bytes(), FILE_NAMES[0])
    for entry in (entry for key in _BASES for entry in kustomization.get(key) or ()):
        if entry.startswith("../"):
            yield from repeats_in_resources(staged.with_name(entry.removeprefix("../")), names)
        else:
            yield from _repeats((staged / entry).read_bytes(), _below(names[staged.name], names[entry]))


def _repeats(data: bytes, name: str) -> Iterator[str]:
    with suppress(RenderError, UnavailableError):  # it is for kustomize to refuse what is not YAML
        keys = (one.repeated_key for one in files.split_documents(data, name))
        yield from (f"{name} has the key {key} twice" for key in keys if key)


def _below(folder: str, name: str) -> str:
    return posixpath.normpath(posixpath.join(folder, name))


@dataclass(slots=True)
class _Copy:
    """A kustomization's place in its tree, and the files of its staged folder."""

    tree: Path
    folder: Path
    contents: dict[str, bytes] = field(default_factory=dict)
    repeats: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"the kustomization in {files.shown(self.tree, self.folder)}"

    def entries(self, section: JSONObject, key: str, kind: type) -> list[Any]:
        listed = section.get(key) or []
        if not isinstance(listed, list) or not all(isinstance(entry, kind | None) for entry in listed):
            raise RenderError(f"{self}: {key} must be a list of {'strings' if kind is str else 'mappings'}")
        return [entry for entry in listed if entry is not None]


class Staging:
    """Copies the inputs of one kustomize build into a folder of their own.

    ``names`` is filled with the original name of each copy, for error messages.
    """

    def __init__(
        self,
        sources: Sources,
        names: dict[str, str],
        build: Callable[[Path], Awaitable[list[JSONObject]]],
        inflate: Inflate | None,
        ignore: SourceIgnore | None,
    ) -> None:
        self._ignore = ignore
        self._sources = sources
        self._names = names
        self._build = build
        self._inflate = inflate
        self._allowance = files.Allowance("the kustomization")
        self._staged: dict[Path, Path] = {}
        self._open: list[Path] = []
        self.repeats: list[str] = []
        """Describes the keys that the kustomizations and their patches have twice."""

    async def folder(self, tree: Path, folder: Path, edit: Callable[[JSONObject], None] | None = None) -> Path:
        if folder in self._staged:
            return self._staged[folder]
        copy = _Copy(tree, folder)
        if folder in self._open or len(self._open) > _MAX_DEPTH:
            raise RenderError(f"{copy} includes itself, or has bases more than {_MAX_DEPTH} deep")
        kustomization = self._load(copy, edit)
        self._open.append(folder)
        await self._rewrite(copy, kustomization)
        self._open.pop()
        copy.contents[FILE_NAMES[0]] = encoded(kustomization)
        if copy.repeats:  # a new one is a change, though the build may stay the same
            copy.contents["repeats"] = msgspec.json.encode(copy.repeats)
            self.repeats += copy.repeats
        staged = self._staged[folder] = files.store(self._sources.tools.work / "kustomizations", copy.contents)
        self._names[staged.name] = files.shown(tree, folder)
        return staged

    async def _rewrite(self, copy: _Copy, kustomization: JSONObject) -> None:
        await self._rewrite_lists(copy, kustomization, _BASES, self._resource)
        await self._rewrite_lists(copy, kustomization, _PLUGINS, self._plugins)
        await self._rewrite_files(copy, kustomization)
        copy.repeats += self._repeats_in_patches(copy, kustomization)
        if isinstance(kustomization.get("openapi"), dict):
            await self._rewrite_files(copy, kustomization["openapi"])
        if kustomization.get("helmChartInflationGenerator"):
            raise UnavailableError(f"{copy} uses helmChartInflationGenerator")
        for chart in copy.entries(kustomization, "helmCharts", dict):
            if self._inflate is None:
                raise RenderError(f"{copy} has helmCharts, which its controller does not enable")
            objects = await self._inflate(copy.tree, copy.folder, chart, kustomization.get("helmGlobals") or {})
            rendered = self._add(copy, f"the chart {chart.get('name')}", encoded(*objects))
            kustomization["resources"] = [*(kustomization.get("resources") or ()), rendered]
        kustomization.pop("helmCharts", None)

    def _repeats_in_patches(self, copy: _Copy, kustomization: JSONObject) -> Iterator[str]:
        patches = copy.entries(kustomization, "patches", dict) if isinstance(kustomization.get("patches"), list) else []
        for patch in patches:
            yield from _repeats(str(patch.get("patch") or "").encode(), f"a patch of {copy}")
        paths = (patch.get("path") for patch in patches)
        for staged in filter(None, (*paths, *copy.entries(kustomization, "patchesStrategicMerge", str))):
            yield from _repeats(copy.contents[staged], _below(files.shown(copy.tree, copy.folder), self._names[staged]))

    async def _rewrite_files(self, copy: _Copy, section: JSONObject) -> None:
        """Rewrite the names of files in a kustomization, in one of its entries, or in a built-in plug-in's settings."""
        _respell(section, (*_FILE_LISTS, *_PATCH_LISTS, *_FILES, *_SECTIONS, "files"))
        await self._rewrite_lists(copy, section, _FILE_LISTS, self._file)
        await self._rewrite_lists(copy, section, _PATCH_LISTS, self._patch)
        await self._rewrite_lists(copy, section, ["files"], self._keyed_file)
        for key in filter(section.get, _FILES):
            section[key] = await self._file(copy, str(section[key]))
        for key in _SECTIONS:
            if key == "patches" and isinstance(section.get(key), str):  # PatchStrategicMergeTransformer
                continue
            for entry in copy.entries(section, key, dict):
                await self._rewrite_files(copy, entry)

    async def _rewrite_lists(
        self, copy: _Copy, section: JSONObject, keys: Iterable[str], rewrite: Callable[[_Copy, str], Awaitable[str]]
    ) -> None:
        for key in filter(section.get, keys):
            section[key] = [await rewrite(copy, entry) for entry in copy.entries(section, key, str)]

    async def _resource(self, copy: _Copy, name: str) -> str:
        found = await self._file_or_base(copy, name)
        return f"../{found.name}" if isinstance(found, Path) else self._add(copy, name, found)

    async def _file_or_base(self, copy: _Copy, name: str) -> bytes | Path:
        if not _REMOTE.match(name):
            path = files.inside(copy.tree, copy.folder, name)
            return await self.folder(copy.tree, path) if path.is_dir() else self._read(copy, path)
        if name.startswith("http") and location(name).endswith((".yaml", ".yml", ".json")):
            return await self._sources.file(name)
        repository, folder, revision = remote_base(name)
        tree = await self._sources.git(repository, revision)
        return await self.folder(tree, files.inside(tree, tree, folder))

    async def _plugins(self, copy: _Copy, entry: str) -> str:
        """Stage the settings of generators or transformers: inline, in a file, or the result of another build."""
        name = "inline settings" if _is_inline(entry) else entry
        found = entry.encode() if _is_inline(entry) else await self._file_or_base(copy, entry)
        plugins = await self._build(found) if isinstance(found, Path) else files.documents(found, name)
        for plugin in plugins:
            if plugin["apiVersion"] != "builtin" or not _BUILT_IN.fullmatch(plugin["kind"]):
                raise UnavailableError(f"{copy} needs the plug-in {plugin['kind']}, which is not run")
            await self._rewrite_files(copy, plugin)
        return self._add(copy, name, encoded(*plugins))

    async def _patch(self, copy: _Copy, entry: str) -> str:
        return self._add(copy, "inline patch", entry.encode()) if _is_inline(entry) else await self._file(copy, entry)

    async def _keyed_file(self, copy: _Copy, entry: str) -> str:
        key, name = entry.split("=", 1) if "=" in entry else (PurePosixPath(entry).name, entry)
        return f"{key}={await self._file(copy, name)}"

    async def _file(self, copy: _Copy, name: str) -> str:
        if name.startswith(("http://", "https://")):
            return self._add(copy, name, await self._sources.file(name))
        return self._add(copy, name, self._read(copy, files.inside(copy.tree, copy.folder, name)))

    def _read(self, copy: _Copy, path: Path) -> bytes:
        data = files.read(copy.tree, path)
        if self._is_ignored(copy, path):
            raise RenderError(f"{files.shown(copy.tree, path)}: no such file, as the source's ignore rules drop it")
        return data

    def _is_ignored(self, copy: _Copy, path: Path) -> bool:
        return self._ignore is not None and self._ignore.tree == copy.tree and self._ignore.excludes(path)

    def _add(self, copy: _Copy, name: str, data: bytes) -> str:
        self._allowance.take(len(data))
        staged = digest(name, len(copy.contents))[:32]
        self._names[staged] = location(name) if _REMOTE.match(name) else name
        copy.contents[staged] = data
        return staged

    def _load(self, copy: _Copy, edit: Callable[[JSONObject], None] | None) -> JSONObject:
        file = kustomization_file(copy.tree, copy.folder)
        if file and self._is_ignored(copy, file):
            file = None
        if not file and not edit:
            raise RenderError(f"{files.shown(copy.tree, copy.folder)} has no kustomization.yaml")
        kustomization: JSONObject = {}
        if file:
            data = files.read(copy.tree, file)
            name = files.shown(copy.tree, file)
            kustomization = files.mapping(data, name)
            copy.repeats += _repeats(data, name)
        _respell(kustomization, _FIELDS)
        if edit:
            edit(kustomization)
        if unknown := sorted(kustomization.keys() - _FIELDS):
            raise RenderError(f"{copy} has the unknown field {unknown[0]!r:.100}")
        unshared: JSONObject = msgspec.to_builtins(kustomization)  # the edit may have put in parts of its owner
        return unshared


def _respell(section: JSONObject, known: Iterable[str]) -> None:
    """Give the known keys their usual spelling: kustomize reads them in any letter case."""
    spellings = {name.casefold(): name for name in known}
    for key in sorted(section):
        section[spellings.get(key.casefold(), key)] = section.pop(key)


def _is_inline(entry: str) -> bool:
    return "\n" in entry or entry.startswith("{")
