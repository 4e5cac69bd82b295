"""``apply``: server-side apply of each manifest, with kubectl's output.

The field manager owns exactly the manifest's fields, and never silently takes over another manager's.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

import click
import orjson

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, bad_request
from sextant._shared.kube.client.apply.manifests import Manifest, fetch_manifests
from sextant._shared.kube.client.discovery import UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.rest import APPLY_PATCH
from sextant._shared.wire.http.messages import ClientResponse
from sextant._tools.cli.errors import report
from sextant._tools.cli.kubectl.printing.formats import printer_for
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import qualified
from sextant._tools.cli.output import show, show_exactly

_ITEM_KEY = r'(\w+)=("[^"]*"|[-\w.]++)'
ESTABLISHED_SECONDS = 10.0
POLL_SECONDS = 0.1
CONFLICT_HELP = """Please review the fields above--they currently have other managers. Either leave them out of the \
manifest,
or repeat the command with --force-conflicts to take them over."""


@dataclass(frozen=True, slots=True)
class ApplyOptions:
    """The flags of ``apply``."""

    dry_run: str = "none"
    force_conflicts: bool = False
    field_manager: str = "sextant"
    validate: str = "strict"
    output: str = ""

    @property
    def suffix(self) -> str:
        return {"none": "", "client": " (dry run)", "server": " (server dry run)"}[self.dry_run]


async def apply_files(session: Session, files: tuple[str, ...], options: ApplyOptions, *, recursive: bool) -> int:
    """Apply each object in order, continuing after failures."""
    code = exit_codes.OK
    printer = printer_for(options.output) if options.output else None
    separator = ""
    for manifest in await fetch_manifests(files, recursive=recursive):
        try:
            resource, obj = await locate(session, manifest)
            result, verdict = await _apply(session, resource, obj, options)
        except UnknownResourceError as error:
            show(_unknown(manifest, error), err=True)
            code = exit_codes.FAILURE
        except StatusError as error:
            _refused(error, manifest)
            code = exit_codes.FAILURE
        else:
            if printer:
                show_exactly(separator + printer(result))
                separator = "---\n" if options.output == "yaml" else ""
            else:
                show(f"{qualified(resource, manifest.name)} {verdict}{options.suffix}")
    return code


async def locate(session: Session, manifest: Manifest) -> tuple[ResourceType, JSONObject]:
    """Resolve a manifest's resource type, and return it with the object, whose namespace is defaulted or removed."""
    resource = (await session.discovery.resource_of(manifest.obj)).type
    metadata = dict(manifest.obj["metadata"])
    if not resource.namespaced:
        metadata.pop("namespace", None)
    elif not metadata.get("namespace"):
        metadata["namespace"] = session.namespace
    elif session.is_namespace_given and metadata["namespace"] != session.namespace:
        raise click.ClickException(
            f'the namespace from the provided object "{metadata["namespace"]}" does not match the namespace '
            f"\"{session.namespace}\". You must pass '--namespace={metadata['namespace']}' to perform this operation."
        )
    return resource, {**manifest.obj, "metadata": metadata}


async def _apply(
    session: Session, resource: ResourceType, obj: JSONObject, options: ApplyOptions
) -> tuple[JSONObject, str]:
    namespace, name = obj["metadata"].get("namespace", ""), obj["metadata"]["name"]
    before = await _current(session, resource, namespace, name)
    if options.dry_run == "client":
        return obj, "configured" if before else "created"
    query = [("fieldManager", options.field_manager), ("fieldValidation", options.validate.capitalize())]
    path, body = resource.path(namespace, name), orjson.dumps(obj)

    async def send(*, force: bool, dry_run: bool) -> ClientResponse:
        flags = [("force", "true")] * force + [("dryRun", "All")] * dry_run
        return await session.client.request("PATCH", path, query + flags, body, content_type=APPLY_PATCH)

    try:
        response = await send(force=options.force_conflicts, dry_run=options.dry_run == "server")
    except StatusError as error:
        # The API server refuses to apply unknown fields whatever fieldValidation says, so they are dropped here.
        unknown = _unknown_fields(error, obj)
        if options.validate != "strict" and (known := _without(obj, unknown)) != obj:
            for field_path in unknown if options.validate == "warn" else ():
                show(f'Warning: unknown field "{field_path}"', err=True)
            return await _apply(session, resource, known, options)
        # An atomic field conflicts if the manifest omits its defaults, though applying it would change nothing.
        if (
            before
            and _is_field_conflict(error)
            and _same(before, orjson.loads((await send(force=True, dry_run=True)).body))
        ):
            return before, "unchanged"
        raise
    result: JSONObject = orjson.loads(response.body)
    if response.status == 201:
        if resource == CUSTOMRESOURCEDEFINITIONS and options.dry_run == "none":
            await _established(session, name)
        return result, "created"
    return result, "unchanged" if before is not None and _same(before, result) else "configured"


async def _current(session: Session, resource: ResourceType, namespace: str, name: str) -> JSONObject | None:
    return await find(session.client, resource, name, namespace)


def _same(before: JSONObject, after: JSONObject) -> bool:
    """Whether an apply changed nothing; a dry run gives no new resourceVersion, so the contents are compared."""
    ignored = {"managedFields", "resourceVersion"}

    def content(obj: JSONObject) -> JSONObject:
        metadata = {key: value for key, value in obj["metadata"].items() if key not in ignored}
        return {**obj, "metadata": metadata}

    return content(before) == content(after)


async def _established(session: Session, name: str) -> None:
    """Wait until the new CRD ``name`` is Established, so that the same command can apply its custom resources."""
    deadline = session.clock.monotonic() + ESTABLISHED_SECONDS
    while session.clock.monotonic() < deadline:
        crd = await session.client.get(CUSTOMRESOURCEDEFINITIONS, name)
        conditions = (crd.get("status") or {}).get("conditions") or ()
        if any(condition["type"] == "Established" and condition["status"] == "True" for condition in conditions):
            break
        await session.clock.sleep(POLL_SECONDS)
    session.discovery.invalidate()


def _unknown(manifest: Manifest, error: UnknownResourceError) -> str:
    return (
        f'error: resource mapping not found for name: "{manifest.name}" from "{manifest.source}": {error}\n'
        "ensure CRDs are installed first"
    )


def _unknown_fields(error: StatusError, obj: JSONObject) -> list[str]:
    paths = re.findall(r"\s(\.\S.*?): field not declared in schema", str(error))
    lists = dict(_lists(obj, ""))
    return [_by_position(path, lists).removeprefix(".") for path in paths]


def _lists(value: Any, path: str) -> Iterator[tuple[str, list[Any]]]:
    if isinstance(value, list):
        yield path, value
        for position, item in enumerate(value):
            yield from _lists(item, f"{path}[{position}]")
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from _lists(item, f"{path}.{key}")


def _by_position(path: str, lists: dict[str, list[Any]]) -> str:
    """Turn ``.ports[port=80,protocol="TCP"].x`` into ``.ports[0].x``. A key that an item omits has been defaulted."""
    while element := re.search(rf"\[(?:{_ITEM_KEY},?)+\]", path):
        keys = {name: text.strip('"') for name, text in re.findall(_ITEM_KEY, element[0])}
        scores = [
            sum(1 if str(item[name]) == text else -len(keys) for name, text in keys.items() if name in item)
            for item in takewhile(lambda item: isinstance(item, dict), lists.get(path[: element.start()], ()))
        ]
        if max(scores, default=-1) < 0:
            break
        path = f"{path[: element.start()]}[{scores.index(max(scores))}]{path[element.end() :]}"
    return path


def _without(value: Any, paths: list[str], path: str = "") -> Any:
    """Return a copy of a document without the fields at ``paths``, such as ``spec.ports[0].nmae``."""
    if isinstance(value, list):
        return [_without(item, paths, f"{path}[{position}]") for position, item in enumerate(value)]
    if not isinstance(value, dict):
        return value
    places = {key: f"{path}.{key}" if path else key for key in value}
    return {key: _without(value[key], paths, place) for key, place in places.items() if place not in paths}


def _is_field_conflict(error: StatusError) -> bool:
    return any(cause.get("reason") == "FieldManagerConflict" for cause in error.details.get("causes") or ())


def _refused(error: StatusError, manifest: Manifest) -> None:
    if _is_field_conflict(error):
        show(f"error: {error}\n{CONFLICT_HELP}", err=True)
        return
    if unknown := _unknown_fields(error, manifest.obj):
        # in the words of kubectl's own apply, which is not server-side
        error = bad_request("strict decoding error: " + ", ".join(f'unknown field "{path}"' for path in unknown))
    report(error, f'error when applying "{manifest.source}"')
