"""Generates the manifests of an Application's sources. Upstream counterpart: Argo CD's repo server.

A source is first resolved into a ``Build``: its inputs are fetched and digested, but nothing is rendered yet.
"""

import hashlib
import posixpath
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial, reduce
from pathlib import Path

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.patch import merge
from sextant._tools.plan.changes.shadowed import joined_documents
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.argo import directories, kustomize_edits
from sextant._tools.plan.gitops.argo.globs import matches
from sextant._tools.plan.gitops.argo.specs import (
    ApplicationSpec,
    Directory,
    Helm,
    InflatedChart,
    Kustomize,
    Source,
    parse,
)
from sextant._tools.plan.gitops.model import ChartUse, RenderError, Scope, digest
from sextant._tools.plan.gitops.rendering import HelmInput, Renderer
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.staging import kustomization_file
from sextant._tools.plan.tools import UnavailableError

_VARIABLE = re.compile(r"\$(?:\{([^${}]*)\}|([-*#$@!?\d]|\w+))", re.ASCII)
_REVISION_LENGTHS = {"ARGOCD_APP_REVISION": 40, "ARGOCD_APP_REVISION_SHORT": 7, "ARGOCD_APP_REVISION_SHORT_8": 8}
_WILDCARD = re.compile(r"[*?\[]")


@dataclass(frozen=True, slots=True)
class Build:
    """A source that is ready to be rendered. ``key`` is a digest of its inputs."""

    key: str
    run: Callable[[], Awaitable[list[JSONObject]]]
    charts: Sequence[ChartUse] = ()
    staged: Path | None = None
    """The folder that kustomize builds."""


@dataclass(frozen=True, slots=True)
class _Place:
    """A source, and the folder of a tree at which it points."""

    source: Source
    tree: Path
    folder: Path


class ManifestGenerator:
    """Resolves the sources of one Application. ``not_checked`` grows by what had to be left out."""

    def __init__(
        self,
        name: str,
        spec: ApplicationSpec,
        scope: Scope,
        sources: Sources,
        renderer: Renderer,
        plugins: Mapping[str, str],
    ) -> None:
        self._plugins = plugins
        self._name = name
        self._spec = spec
        self._scope = scope
        self._sources = sources
        self._renderer = renderer
        self.not_checked: set[str] = set()
        self.joined: dict[str, str] = {}
        """For ``Rendered.joined``."""

    async def builds(self) -> list[Build]:
        hydrator = self._spec.source_hydrator
        if hydrator and posixpath.normpath(hydrator.sync_source.path) in (".", "/"):
            self.not_checked.add("it is hydrated to the top of a repository, which newer versions of Argo CD refuse")
        if not self._spec.all_sources:
            raise RenderError("the spec has no source")
        for source in self._spec.sources:  # a change to the commit must count, even if an earlier source fails
            if not source.chart and self._scope.is_planned(source.repo_url):
                await self._tree(source)
        return [await self._build(one) for one in self._spec.all_sources if one.path or one.chart or not one.ref]

    async def _build(self, source: Source) -> Build:
        tree = await self._tree(source)
        if source.path.startswith("/") and not source.chart:
            raise RenderError(f"{source.path}: app path is absolute")
        folder = tree if source.chart else files.inside(tree, tree, source.path)
        if not folder.is_dir():
            raise RenderError(f"{source.path}: app path does not exist")
        place = _Place(self._overridden(source, tree, folder), tree, folder)
        builders = {"helm": self._helm, "kustomize": self._kustomize, "directory": self._directory}
        plugin = place.source.plugin
        return await builders[_tool(place) if plugin is None else self._declared_tool(plugin)](place)

    def _declared_tool(self, plugin: JSONObject) -> str:
        name = str(plugin.get("name") or "")
        if name not in self._plugins:
            flag = f"--plugin {name}=TOOL" if name else "--plugin TOOL, without a name,"
            raise UnavailableError(
                f"it needs a config management plug-in, which is not run; {flag} says what it renders with"
            )
        if plugin.get("env") or plugin.get("parameters"):
            self.not_checked.add(f"it was rendered without the env and parameters of its plug-in {name}".rstrip())
        return self._plugins[name]

    async def _tree(self, source: Source) -> Path:
        url = source.repo_url
        revision = source.target_revision
        if url.startswith("oci://"):
            parent, _, name = url.rstrip("/").rpartition("/")
            if source.chart or (source.helm != Helm() and source.path in ("", ".")):
                return await self._sources.chart(parent, name, revision)
            tree = await self._sources.artifact(url, revision)
            is_chart = source.path in ("", ".") and files.inside(tree, tree, f"{name}/Chart.yaml").is_file()
            return tree / name if is_chart else tree
        if source.chart:
            return await self._sources.chart(url if "://" in url else f"oci://{url}", source.chart, revision)
        return await self._scope.tree(url, revision)

    def _overridden(self, source: Source, tree: Path, folder: Path) -> Source:
        """Apply the parameter overrides that are stored in Git, as by Argo CD Image Updater."""
        for name in (".argocd-source.yaml", f".argocd-source-{self._name}.yaml"):
            if (path := files.inside(tree, folder, name)).is_file():
                patch = files.mapping(files.read(tree, path), name)
                tools = {tool: patch[tool] for tool in ("helm", "kustomize", "directory", "plugin") if tool in patch}
                source = parse(merge.apply(msgspec.to_builtins(source), tools), Source, name)
        return source

    def _expand(self, text: str, source: Source) -> str:
        """Substitute the variables of the build environment. Unknown ones are empty."""
        known = {
            "$": "$",
            "ARGOCD_APP_NAME": self._name,
            "ARGOCD_APP_NAMESPACE": self._spec.destination.namespace,
            "ARGOCD_APP_PROJECT_NAME": self._spec.project,
            "ARGOCD_APP_SOURCE_REPO_URL": source.repo_url,
            "ARGOCD_APP_SOURCE_PATH": source.path,
            "ARGOCD_APP_SOURCE_TARGET_REVISION": source.target_revision,
        }

        def value(variable: re.Match[str]) -> str:
            name = variable[1] or variable[2]
            if name not in _REVISION_LENGTHS:
                return known.get(name, "")
            self.not_checked.add(f"${name} is known only after the merge, so a placeholder stands for it")
            return "f" * _REVISION_LENGTHS[name]

        return _VARIABLE.sub(value, text)

    async def _directory(self, place: _Place) -> Build:
        contents = directories.selected_files(place.tree, place.folder, place.source.directory)

        async def run() -> list[JSONObject]:
            for name, data in contents.items():
                if joined := joined_documents(data.decode(errors="replace")):
                    self.joined[name] = "---".join(joined)
            return [obj for name, data in contents.items() for obj in directories.objects_of(name, data)]

        return Build(digest([hashlib.sha256(data).hexdigest() for data in contents.values()]), run)

    async def _kustomize(self, place: _Place) -> Build:
        options = place.source.kustomize
        if not kustomization_file(place.tree, place.folder):
            raise RenderError(f"{place.source.path} has no kustomization.yaml")
        if options.ignore_missing_components:
            found = [name for name in options.components if files.inside(place.tree, place.folder, name).exists()]
            options = msgspec.structs.replace(options, components=found)

        def edit(kustomization: JSONObject) -> None:
            kustomize_edits.edit(kustomization, options, lambda text: self._expand(text, place.source))

        staged = await self._renderer.stage(place.tree, place.folder, edit, partial(self.inflate, place.source))
        return Build(staged.name, lambda: self._renderer.kustomize(staged), staged=staged)

    async def inflate(
        self, source: Source, tree: Path, folder: Path, entry: JSONObject, shared: JSONObject
    ) -> list[JSONObject]:
        """Render one entry of a kustomization's ``helmCharts``. It serves as the source's ``Inflate``."""
        chart = parse(parse(shared, JSONObject, "helmGlobals") | entry, InflatedChart, "helmCharts")
        return await self._inflate(_Place(source, tree, folder), chart)

    async def _inflate(self, place: _Place, entry: InflatedChart) -> list[JSONObject]:
        """Render a chart of a kustomization, as ``kustomize build --enable-helm`` does."""
        pulled = f"{entry.name}-{entry.version}" if entry.repo and entry.version else ""
        local = files.inside(place.tree, place.folder, posixpath.join(entry.chart_home, pulled, entry.name))
        if local.is_dir() or not entry.repo:
            chart = await self._sources.local_chart(place.tree, local)
        else:
            chart = await self._sources.chart(entry.repo, entry.name, entry.version)
        base = await self._values(place, entry.values_file) if entry.values_file else {}
        if entry.values_merge == "merge":
            values = [
                entry.values_inline,
                base or await self._values(_Place(place.source, chart, chart), "values.yaml"),
            ]
        elif entry.values_merge == "replace":
            values = [entry.values_inline or base]
        else:
            values = [base, entry.values_inline]
        values += [await self._values(place, name) for name in entry.additional_values_files]
        name = entry.name_template or entry.release_name
        given = HelmInput(
            chart, name, entry.namespace, values, include_crds=entry.include_crds, skip_tests=entry.skip_tests
        )
        objects = await self._template(given, place.source.kustomize)
        return [obj for obj in objects if not (entry.skip_hooks and "helm.sh/hook" in meta.annotations(obj))]

    async def _helm(self, place: _Place) -> Build:
        source = place.source
        options = place.source.helm
        values = [await self._values(place, name) for name in await self._value_files(place)]
        inline = options.values_object
        values.append(files.mapping(options.values.encode(), "helm.values") if inline is None else inline)
        assignments = [
            (f"{one.name}={_escaped(self._expand(one.value, source))}", one.force_string) for one in options.parameters
        ]
        given = HelmInput(
            place.tree if source.chart else await self._sources.local_chart(place.tree, place.folder),
            options.release_name or self._name,
            options.namespace or self._spec.destination.namespace,
            values,
            set=[text for text, is_string in assignments if not is_string],
            set_string=[text for text, is_string in assignments if is_string],
            set_file=[(one.name, await self._read(place, one.path)) for one in options.file_parameters],
            include_crds=not options.skip_crds,
            skip_tests=options.skip_tests,
            skip_schema=options.skip_schema_validation,
        )
        key = digest(given.key, options.kube_version, options.api_versions)
        return Build(key, lambda: self._template(given, options), [ChartUse(given.chart, reduce(merge.apply, values))])

    async def _template(self, given: HelmInput, options: Helm | Kustomize) -> list[JSONObject]:
        kube_version = re.split(r"[-+]", options.kube_version or self._scope.kube_version)[0]
        api_versions = options.api_versions or self._scope.api_versions()
        rendered = await self._renderer.helm(replace(given, kube_version=kube_version, api_versions=api_versions))
        self.not_checked.update(rendered.not_checked)
        if rendered.joined:
            self.joined[given.key] = rendered.joined  # helm has put the template's name into each document
        return rendered.crds + rendered.objects

    async def _value_files(self, place: _Place) -> list[str]:
        """Return the names of the value files, each once. One that is named itself is left out of a pattern."""
        options = place.source.helm
        names = []
        for name in options.value_files:
            found = [name] if "://" in name else await self._existing(place, name)
            if not found and not options.ignore_missing_value_files:
                raise RenderError(f"the value file {name} does not exist")
            names += [one for one in found if one == name or one not in options.value_files]
        return list(dict.fromkeys(names))

    async def _existing(self, place: _Place, name: str) -> list[str]:
        wildcard = _WILDCARD.search(name)
        if not wildcard:
            _, path = await self._locate(place, name)
            return [name] if path.exists() else []
        prefix = name[: name.rfind("/", 0, wildcard.start()) + 1]
        pattern = self._expand(name.removeprefix(prefix), place.source)
        tree, folder = await self._locate(place, prefix)
        below = [files.shown(folder, path) for path in files.walk(tree, folder)] if folder.is_dir() else []
        return [prefix + one for one in sorted(below, key=posixpath.split) if matches(pattern, one, "doublestar")]

    async def _locate(self, place: _Place, name: str) -> tuple[Path, Path]:
        """Return the tree and the path of ``$REF/PATH``, of ``/PATH`` from the top, or of a relative path."""
        first, _, rest = name.partition("/")
        referenced = next((one for one in self._spec.sources if one.ref and first == f"${one.ref}"), None)
        if referenced is None and self._spec.sources and re.fullmatch(r"\$(?!ARGOCD_)[\w-]+", first):
            raise RenderError(f"{name}: no source has the ref {first[1:]}")
        tree = place.tree if referenced is None else await self._tree(referenced)
        path = self._expand(name if referenced is None else f"/{rest}", place.source)
        return tree, files.inside(tree, tree if path.startswith("/") else place.folder, path.lstrip("/"))

    async def _read(self, place: _Place, name: str) -> bytes:
        if name.startswith(("http://", "https://")):
            return await self._sources.file(self._expand(name, place.source))
        if "://" in name:
            raise UnavailableError(f"a file at {name.partition('://')[0]}:// needs a Helm plug-in, which is not run")
        return files.read(*await self._locate(place, name))

    async def _values(self, place: _Place, name: str) -> JSONObject:
        values = files.mapping(await self._read(place, name), name)
        if isinstance(values.get("sops"), dict) and "mac" in values["sops"]:
            raise UnavailableError(f"{name} is encrypted")
        return values


def _tool(place: _Place) -> str:
    source = place.source
    defaults = {"helm": Helm(), "kustomize": Kustomize(), "directory": Directory()}
    named = [tool for tool, default in defaults.items() if getattr(source, tool) != default]
    if len(named) > 1:
        raise RenderError(f"a source has settings for both {named[0]} and {named[1]}")
    if named:
        return named[0]
    if kustomization_file(place.tree, place.folder):
        return "kustomize"
    return "helm" if files.inside(place.tree, place.folder, "Chart.yaml").is_file() else "directory"


def _escaped(value: str) -> str:
    """Escape the commas of a value so that ``--set`` does not split it, unless it is a list."""
    is_list = value.startswith("{") and value.endswith("}")
    return value if is_list else re.sub(r"(?<!\\),", r"\\,", value)
