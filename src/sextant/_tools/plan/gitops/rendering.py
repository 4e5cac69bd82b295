"""Renders with the user's ``helm`` and ``kustomize`` or ``kubectl``: one process for each distinct input.

Both see only copies, made by ``sources`` and ``staging``, which name nothing outside themselves.
"""

import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import msgspec

from sextant import __version__
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.processes import which
from sextant._shared.foundation.programs import Outcome
from sextant._shared.foundation.secrets import mask_secrets
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.programs import flags
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.cache import RenderingCache
from sextant._tools.plan.gitops.model import RenderError, digest
from sextant._tools.plan.gitops.sourceignore import SourceIgnore
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.staging import Inflate, Staging, encoded, repeats_in_resources
from sextant._tools.plan.report import Entry
from sextant._tools.plan.tools import UnavailableError

_TEMPLATE = re.compile(r"^# Source: (.*)", re.MULTILINE)
_CRD_FILE = re.compile(r"([^/]+/(charts/[^/]+/)*)?crds/")
_ERROR = re.compile(r"^error: (.*)", re.IGNORECASE | re.MULTILINE | re.DOTALL)
_QUOTED_INPUT = re.compile(
    r'(\{\\*"|map\[|apiVersion:|(?<=unknown anchor )|(?<=utf8 bytes)|(?<=literal sources )|(?<=\[patch: )).+'
)
_PLUGIN_SETTINGS = re.compile(r" with config: `.*`")
_UNVALIDATED = "its values were not validated, since the chart's schema is not self-contained JSON"


@dataclass(frozen=True, slots=True)
class HelmInput:
    """The arguments of ``helm template``. ``chart`` comes from ``Sources``; later ``values`` override earlier ones."""

    chart: Path
    name: str
    namespace: str
    values: Sequence[JSONObject] = ()
    kube_version: str = ""
    api_versions: Sequence[str] = ()
    set: Sequence[str] = ()
    set_string: Sequence[str] = ()
    set_file: Sequence[tuple[str, bytes]] = ()
    """The names of values, and their contents."""
    include_crds: bool = True
    is_upgrade: bool = False
    skip_tests: bool = True
    skip_schema: bool = False

    @property
    def key(self) -> str:
        """A digest of all inputs. A chart's folder is named by a digest of its files."""
        return digest(ascii(replace(self, chart=Path(self.chart.name))))


@dataclass(slots=True)
class Manifests:
    """What a chart renders: ``objects`` from its templates, with hooks, and ``crds`` from its ``crds/`` folders."""

    objects: list[JSONObject]
    crds: list[JSONObject]
    not_checked: list[str]
    joined: str
    """The documents of the templates that have a key twice, as after a lost ``---``."""


class Renderer:
    """Memoizes by content, so one serves all the commits of a plan. Callers own the objects that they get."""

    def __init__(self, sources: Sources, cache: RenderingCache | None = None) -> None:
        self._cache = cache
        self._sources = sources
        self._tools = sources.tools
        self._names: dict[str, str] = {}
        self._repeats: dict[Path, list[str]] = {}
        self._kustomize = ("kustomize", "build") if which("kustomize") else ("kubectl", "kustomize")

    async def helm(self, given: HelmInput) -> Manifests:
        rendering = await self._once("helm", given.key, lambda: self._template(given))
        objects, crds, *joined = msgspec.json.decode(rendering)
        is_unvalidated = given.chart in self._sources.unvalidated and not given.skip_schema
        return Manifests(objects, crds, [_UNVALIDATED] if is_unvalidated else [], "---".join(joined))

    async def stage(
        self,
        tree: Path,
        folder: Path,
        edit: Callable[[JSONObject], None] | None = None,
        inflate: Inflate | None = None,
        ignore: SourceIgnore | None = None,
    ) -> Path:
        """Copy a kustomization with all its inputs, into a folder that is named by their digest.

        ``edit`` changes the kustomization, which is empty if the folder has none. ``inflate`` enables ``helmCharts``.
        """
        staging = Staging(self._sources, self._names, self.kustomize, inflate, ignore)
        staged = await staging.folder(tree, folder, edit)
        self._repeats[staged] = staging.repeats
        return staged

    def notes(self, staged: Path, owner: ObjectRef) -> list[Entry]:
        """Name the keys that a staged build repeats where kustomize silently takes one of them."""
        repeats = dict.fromkeys(self._repeats[staged])
        return [Entry("setting", owner, f"is built from only one value where {repeat}") for repeat in repeats]

    async def kustomize(self, staged: Path) -> list[JSONObject]:
        """Build a folder that ``stage`` has returned."""
        built = await self._once(self._kustomize[0], staged.name, lambda: self._build(staged))
        objects: list[JSONObject] = msgspec.json.decode(built)
        return objects

    async def post_render(self, objects: Sequence[JSONObject], kustomization: JSONObject) -> list[JSONObject]:
        """Pass objects through a kustomization that names no files."""
        tree = files.store(self._tools.work / "inputs", {"rendered.yaml": encoded(*objects)})
        staged = await self.stage(tree, tree, lambda empty: empty.update(kustomization, resources=["rendered.yaml"]))
        return await self.kustomize(staged)

    async def _once(self, program: str, key: str, render: Callable[[], Awaitable[bytes]]) -> bytes:
        """Render once in a plan, and not at all if an earlier one has with the same program. Errors are not kept."""

        async def cached() -> bytes:
            if not self._cache:
                return await render()
            arguments = ["version", "--client"] if program == "kubectl" else ["version"]
            version = await self._tools.once((program, "version"), lambda: self._tools.run(program, arguments))
            if version.code:
                return await render()
            inputs = digest(__version__, program, version.out.hex(), key)
            if (output := self._cache.get(inputs)) is None:
                output = await render()
                self._cache.put(inputs, output)
            return output

        return await self._tools.once((program, key), cached)

    async def _build(self, staged: Path) -> bytes:
        program, verb = self._kustomize
        ended = await self._tools.run(program, [verb, str(staged)])
        if b"already defined" in ended.err and (repeat := next(repeats_in_resources(staged, self._names), None)):
            raise RenderError(f"kustomize: {repeat}")  # its own message lacks the file
        output = self._output("kustomize", ended)
        return msgspec.json.encode(files.documents(output, "the output of kustomize"))

    async def _template(self, given: HelmInput) -> bytes:
        arguments = ["template", *self._helm_flags(given), "--", given.name, str(given.chart)]
        last_values = encoded(*given.values[-1:])
        output = self._output("helm", await self._tools.run("helm", arguments, stdin=last_values))
        objects: list[Any] = []
        crds: list[Any] = []
        joined: list[str] = []
        template = "the output of helm"
        for text, value, repeated_key in files.split_documents(output, template):
            if source := _TEMPLATE.search(text):
                template = source[1]
            is_crd = _CRD_FILE.match(template)
            (crds if is_crd else objects).extend(files.objects_in(value, template))
            if repeated_key and not is_crd:
                joined.append(text.removeprefix("---"))
        return msgspec.json.encode([objects, crds, *joined])

    def _helm_flags(self, given: HelmInput) -> list[str]:
        for name, _ in given.set_file:
            if "=" in name or "," in name or name.endswith("\\"):  # helm would take a part of it for a file's name
                raise UnavailableError(f"the file parameter {name!r:.100} is not the name of one value")
        return flags(
            namespace=given.namespace,
            kube_version=given.kube_version,
            api_versions=given.api_versions,
            values=[*(self._file(encoded(values)) for values in given.values[:-1]), "-"],
            set=given.set,
            set_string=given.set_string,
            set_file=[f"{name}={self._file(content)}" for name, content in given.set_file],
            include_crds=given.include_crds,
            is_upgrade=given.is_upgrade,
            skip_tests=given.skip_tests,
            skip_schema_validation=given.skip_schema,
        )

    def _file(self, content: bytes) -> str:
        return (files.store(self._tools.work / "inputs", {"values": content}) / "values").as_posix()

    def _output(self, program: str, ended: Outcome) -> bytes:
        """Return what a program printed. Only an error that it reports itself counts against the commit."""
        if not ended.code:
            return ended.out
        errors = ended.err.decode(errors="replace")
        reported = _ERROR.search(errors)
        if ended.code != 1 or not reported or reported[1].startswith("unknown flag"):
            first_line = errors.strip().partition("\n")[0]
            raise UnavailableError(f"{program} ended with code {ended.code}: {self._readable(first_line)}")
        raise RenderError(f"{program}: {self._readable(reported[1])}")

    def _readable(self, error: str) -> str:
        """Return the cause of an error, with the repository's names of files, and without the input that it quotes."""
        text = " ".join(error.partition("Use --debug flag")[0].split())
        text = _PLUGIN_SETTINGS.sub("", text)
        text = text.rpartition("recursed accumulation of path ")[2]
        text = re.sub(rf"(\.\.|{re.escape(str(self._tools.work))}[/\\]\w+)[/\\](?=[0-9a-f]{{32}})", "", text)
        text = re.sub(r"(?:[0-9a-f]{32}[/\\])?([0-9a-f]{32})", lambda name: self._names.get(name[1], name[1]), text)
        return mask_secrets(_QUOTED_INPUT.sub("...", text))[:1000]
