"""Keeps the passwords that a chart makes up, as a database goes on asking for the first.

``helm template`` cannot look up what is deployed. So each random part gets the value that its object has in the
cluster, else the one in a Secret that outlives the project's objects as its volumes do.
"""

import base64
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from http import HTTPStatus

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.projects import PROJECT_LABEL, RECORD_PREFIX
from sextant._tools.project.deploying.charts.random_parts import Difference, Field, fields_of
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.chart_objects import ChartManifest
from sextant._tools.project.manifests.workloads import describe

_VERSION = "1"
_FIELD_MANAGER = "sextant-dev-record"  # not the deployer's, which prunes what the project no longer has
_TIME = re.compile(r"[0-9TZ+-]+")


@dataclass(frozen=True, slots=True)
class _RandomField:
    obj: JSONObject
    path: str
    field: Field
    difference: Difference

    def key(self, part: str, namespace: str) -> str:
        return f"{meta.namespace(self.obj) or namespace}/{describe(self.obj)}{self.path} {part}"


class GeneratedValues:
    """The random values of one project's charts."""

    def __init__(self, client: RestClient, discovery: Discovery, project: str, namespace: str) -> None:
        self._client = client
        self._discovery = discovery
        self._project = project
        self._namespace = namespace
        self._name = RECORD_PREFIX + project

    async def keep(self, manifests: Sequence[ChartManifest]) -> list[str]:
        """Put the earlier values into the objects, and store the new ones. Return notes for the user."""
        fields = [one for manifest in manifests for one in _random_fields(manifest)]
        lasting = _lasting_values(fields)
        if not lasting:
            return []
        stored = await self._read()
        renamed = {describe(one.obj) for one in fields if one.path == "/metadata/name"}
        fresh = {}
        deployed = {}
        for one in sorted(
            fields, key=lambda one: one.obj["kind"] == SECRETS.kind
        ):  # where copies differ, the last wins
            live = await self._live_parts(one)
            for part, value in one.difference.parts.items():
                if value in lasting and describe(one.obj) not in renamed:
                    fresh[one.key(part, self._namespace)] = value
                    if part in live:
                        deployed[value] = live[part]
        earlier = {value: stored[key] for key, value in fresh.items() if key in stored} | deployed
        for one in fields:
            one.field.set(one.difference.replaced(earlier))
        values = stored | {key: earlier.get(value, value) for key, value in fresh.items()}
        if values != stored and not await self._write(values):
            return [f"the chart's random values are lost with --delete, as you may not write secret/{self._name}"]
        return ["the chart keeps its random values, such as passwords, until --delete --volumes"]

    async def stored_in(self) -> list[str]:
        """Return the name of the Secret, if there is one."""
        return [f"secret/{self._name}"] if await self._find() else []

    async def forget(self) -> None:
        if await self._find():
            await self._client.delete(SECRETS, self._name, self._namespace)

    async def _live_parts(self, one: _RandomField) -> dict[str, str]:
        """Return the random parts that a field has in the cluster; none if the text around them was edited."""
        try:
            resource = (await self._discovery.resource_of(one.obj)).type
        except UnknownResourceError:  # its definition is yet to be applied
            return {}
        namespace = (meta.namespace(one.obj) or self._namespace) if resource.namespaced else ""
        live = None
        with suppress_status(HTTPStatus.FORBIDDEN):  # applying it reports that
            live = await find(self._client, resource, meta.name(one.obj), namespace)
        if not live or meta.labels(live).get(PROJECT_LABEL, self._project) != self._project:
            return {}
        field = fields_of(live).get(one.path)
        if not field or Difference.between(one.field.text, field.text).parts != one.difference.parts:
            return {}
        return Difference.between(field.text, one.field.text).parts

    async def _find(self) -> JSONObject | None:
        with suppress_status(HTTPStatus.FORBIDDEN):  # writing it reports that
            return await find(self._client, SECRETS, self._name, self._namespace)
        return None

    async def _read(self) -> dict[str, str]:
        secret = await self._find()
        if secret is None:
            return {}
        data = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
        place = f"secret/{self._name} in the namespace {self._namespace}"
        if data.get("version") != _VERSION.encode():
            raise DevError(f"{place} is not of version {_VERSION}: use the newer Sextant that wrote it")
        try:
            return msgspec.json.decode(data.get("values", b""), type=dict[str, str])
        except msgspec.DecodeError as error:
            raise DevError(f"{place} is damaged: {error}") from error

    async def _write(self, values: dict[str, str]) -> bool:
        metadata = {"name": self._name, "namespace": self._namespace}
        data = {"version": _VERSION, "values": msgspec.json.encode(values).decode()}
        secret = {"apiVersion": "v1", "kind": SECRETS.kind, "metadata": metadata, "stringData": data}
        with suppress_status(HTTPStatus.FORBIDDEN):
            await Owner(self._project, self._namespace).ensure_namespace(self._client, self._namespace)
            await self._client.apply(SECRETS, secret, field_manager=_FIELD_MANAGER, force=True)
            return True
        return False


def _random_fields(manifest: ChartManifest) -> Iterator[_RandomField]:
    if manifest.obj == manifest.again:
        return
    again = fields_of(manifest.again)
    for path, field in fields_of(manifest.obj).items():
        if path in again and again[path].text != field.text:
            yield _RandomField(manifest.obj, path, field, Difference.between(field.text, again[path].text))


def _refers_to(value: str, name: str) -> bool:
    """Whether the shorter text occurs in the longer between separators, as ``db-x7k2`` in ``//db-x7k2-headless``."""
    shorter, longer = sorted((value, name), key=len)
    return re.search(rf"(?<![^/_-]){re.escape(shorter)}(?![^/_-])", longer) is not None


def _lasting_values(fields: list[_RandomField]) -> set[str]:
    """Return the random values that are to be kept.

    Names and labels are not, nor references to them, nor what looks like a time and is in no Secret.
    """
    values: set[str] = set()
    names: set[str] = set()
    for one in fields:
        for value in one.difference.parts.values():
            if "/metadata/" in one.path:
                names.add(value)
            elif one.obj["kind"] == SECRETS.kind or not _TIME.fullmatch(value):
                values.add(value)
    return {value for value in values if not any(_refers_to(value, name) for name in names)}
