"""Takes out of the cluster the CRD versions and webhooks that a starting replica cannot answer. See ``staging``."""

import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.deployment import Blueprint
from sextant._shared.kube.client.controller.live_definitions import served_resource
from sextant._shared.kube.client.controller.webhooks import succession
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS
from sextant._shared.kube.client.controller.webhooks.server import WebhookServer
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.retries import retrying

DIGEST_ANNOTATION = "sextant.dev/definition-digest"
"""On a CRD that replicas have published: tells a replica whether it is the one of its own release."""
SETTLE_SECONDS = 1.0
_CONFLICT_SECONDS = 3.0
logger = logging.getLogger("sextant.operator")


class UnknownStoredVersionError(SextantError):
    """Objects may be stored in a version that this release cannot convert, so its replica must not become ready."""


async def settle(client: RestClient) -> None:
    """Wait until every API server can be expected to act on a changed CRD or webhook configuration."""
    await client.clock.sleep(SETTLE_SECONDS)


async def withdraw(client: RestClient, blueprint: Blueprint, server: WebhookServer) -> None:
    """Reduce the operator's admission configurations and CRDs to what this replica can answer.

    Raises:
        UnknownStoredVersionError: a version cannot be withdrawn. Nothing has been changed.

    """
    known = {meta.name(definition): _versions(definition) for definition in blueprint.definitions()}
    found = [await find(client, CUSTOMRESOURCEDEFINITIONS, name) for name in known]
    definitions = list(filter(None, found))
    for live in definitions:
        _check_stored_versions(live, known[meta.name(live)])
    if blueprint.webhooks:
        await _stand_in_for_webhooks(client, blueprint, server, known)
    else:
        await _delete_webhooks(client, blueprint.name)
    for live in definitions:
        name = meta.name(live)
        is_converted = name in blueprint.webhooks.converted
        has_webhook = (live["spec"].get("conversion") or {}).get("strategy") == "Webhook"
        if _versions(live) - known[name] or (has_webhook and not is_converted):
            await _withdraw_versions(client, name, known[name], blueprint.watched_namespace, is_converted=is_converted)


def _versions(definition: JSONObject) -> set[str]:
    return {version["name"] for version in definition["spec"]["versions"]}


def _check_stored_versions(live: JSONObject, known: set[str]) -> None:
    if unknown := sorted(set(live["status"].get("storedVersions") or ()) - known):
        raise UnknownStoredVersionError(
            f"{meta.name(live)} may have objects stored as {', '.join(unknown)}, which this release does not know: "
            "deploy a release that knows that version, and retire it there first"
        )


async def _stand_in_for_webhooks(
    client: RestClient, blueprint: Blueprint, server: WebhookServer, known: Mapping[str, set[str]]
) -> None:
    """Have ``server`` answer the live webhooks, and move those to the ``known`` versions."""
    configurations = blueprint.webhooks.configurations(server.target, blueprint.watched_namespace)
    entries_by_kind = {one["kind"]: one["webhooks"] for one in configurations}
    for kind, resource in CONFIGURATIONS.items():
        live = await find(client, resource, blueprint.name)
        if live is None:
            continue
        entries = live.get("webhooks") or []
        own = entries_by_kind.get(kind, [])
        stand_ins = succession.mutating_stand_ins if kind.startswith("Mutating") else succession.validating_stand_ins
        server.stand_ins |= stand_ins(entries, own)
        moved = [succession.in_known_versions(entry, own, known) for entry in entries]
        if moved != entries:
            await client.update(resource, live | {"webhooks": moved})
            logger.info("moved the webhooks of %s %s to this release's versions", kind, blueprint.name)
            await settle(client)


async def _delete_webhooks(client: RestClient, name: str) -> None:
    for kind, resource in CONFIGURATIONS.items():
        with suppress_status(404):
            await client.delete(resource, name)
            logger.info("deleted %s %s, as this release has no webhooks", kind, name)
            await settle(client)


async def _withdraw_versions(
    client: RestClient, name: str, known: set[str], namespace: str, *, is_converted: bool
) -> None:
    """Stop serving the versions that are not ``known``, and remove them once no object refers to them."""
    live = await client.get(CUSTOMRESOURCEDEFINITIONS, name)
    unknown = _versions(live) - known
    for version in live["spec"]["versions"]:
        version["served"] = version["served"] and version["name"] in known
    (live["metadata"].get("annotations") or {}).pop(DIGEST_ANNOTATION, None)
    await client.update(CUSTOMRESOURCEDEFINITIONS, live)
    await settle(client)
    if unknown and (resource := served_resource(live)):
        await _relabel_field_managers(client, resource, namespace, unknown)
    live = await client.get(CUSTOMRESOURCEDEFINITIONS, name)
    live["spec"]["versions"] = [version for version in live["spec"]["versions"] if version["name"] in known]
    if not is_converted:
        live["spec"]["conversion"] = {"strategy": "None"}
    await client.update(CUSTOMRESOURCEDEFINITIONS, live)
    logger.info("withdrew what this release does not serve from %s", name)
    await settle(client)


async def _relabel_field_managers(client: RestClient, resource: ResourceType, namespace: str, gone: set[str]) -> None:
    """Move the ``managedFields`` of the versions ``gone`` to that of ``resource``.

    kube-apiserver refuses each server-side apply to an object whose ``managedFields`` name a removed version.
    """
    api_versions = {f"{resource.group}/{version}" for version in gone}
    scope = namespace if resource.namespaced else ""
    stale: list[JSONObject] = []
    with _at_worst_warning(f"some of {resource.group_resource}"):
        async for page in client.list_pages(resource, scope, selection=Selection(metadata_only=True)):
            stale += [obj for obj in page.get("items") or () if _entries_of(obj, api_versions)]
    for obj in stale:
        subject = f"{resource.kind} {meta.key_of(obj)}"
        relabel = partial(_relabel, client, resource, meta.name(obj), meta.namespace(obj), api_versions)
        with _at_worst_warning(subject):
            await retrying(f"updating {subject}", relabel, client.clock, _CONFLICT_SECONDS)


@contextmanager
def _at_worst_warning(subject: str) -> Iterator[None]:
    """Log a refusal and go on. The cause may be a webhook that is down until this very replica is ready."""
    try:
        yield
    except StatusError as error:
        remedy = "if server-side apply fails, clear metadata.managedFields"
        logger.warning("the managed fields of %s may still name a removed version (%s): %s", subject, error, remedy)


async def _relabel(client: RestClient, resource: ResourceType, name: str, namespace: str, gone: set[str]) -> None:
    obj = await find(client, resource, name, namespace)
    if obj is None:
        return
    for entry in _entries_of(obj, gone):
        entry["apiVersion"] = resource.api_version
    metadata = {key: obj["metadata"].get(key) for key in ("resourceVersion", "managedFields")}
    with suppress_status(404):
        await client.patch(resource, name, {"metadata": metadata}, namespace)


def _entries_of(obj: JSONObject, api_versions: set[str]) -> list[JSONObject]:
    return [entry for entry in obj["metadata"].get("managedFields") or () if entry.get("apiVersion") in api_versions]
