"""Startup publication of the ConfigMaps that the egress policy reads: exemptions and the local image registry.

Exemptions cover the destinations that stored objects already use. They are recorded once per store, at the first start
of a release that has the policy. No request has been served by then, so nobody can gain an exemption by creating or
editing an object. See docs/format/control-plane.md.
"""

import logging
from collections.abc import Iterator
from typing import Final

import msgspec

from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.apiserver.server import ApiServer
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject
from sextant.store.engine import PutRequest, RangeRequest
from sextant.wire import egress

RECORDED_KEY: Final = b"/sextant/egress-exemptions-recorded"
"""The store key that marks the egress exemptions as recorded.

It is outside the API, so that deleting the ConfigMap ends the exemptions and does not cause them to be recorded again.
"""

_KINDS: Final = (
    ("serving.kserve.io", "inferenceservices"),
    ("policies.kubewarden.io", "admissionpolicies"),
    ("security.istio.io", "requestauthentications"),
    ("tekton.dev", "taskruns"),
    ("tekton.dev", "pipelineruns"),
)
_IMAGE_POLICIES: Final = ("policy.sigstore.dev", "clusterimagepolicies")
WORKLOADS: Final = (
    ("", "pods"),
    *(("apps", plural) for plural in ("daemonsets", "deployments", "replicasets", "statefulsets")),
    *(("batch", plural) for plural in ("cronjobs", "jobs")),
)
_FILE_FIELDS: Final = frozenset({"storageUri", "module"})
_LOCATION_FIELDS: Final = _FILE_FIELDS | {"jwksUri", "jwks_uri", "issuer", "image", "reference", "bundle"}
_MANAGED: Final = {"app.kubernetes.io/managed-by": "sextant"}

logger = logging.getLogger("sextant.apiserver")


async def record_exemptions(server: ApiServer) -> None:
    """Record the destinations that stored objects already use as egress policy exemptions, once per store.

    If the store rejects writes, the server starts anyway.
    """
    if (await server.engine.range(RangeRequest(RECORDED_KEY))).kvs:
        return
    try:
        if records := await _records(server):
            await create_config_map(server, egress.ALLOW_LIST_NAMESPACE, egress.EXEMPTIONS_NAME, records)
        await server.engine.put(PutRequest(RECORDED_KEY, b"1"))
    except SextantError as error:
        logger.warning("exemptions from the egress policy are not recorded before the next start: %s", error)


async def _records(server: ApiServer) -> dict[str, str]:
    found = [
        (plural, obj, _entries(obj.get("spec"), obj.get("status") or {}))
        for group, plural in _KINDS
        for obj in await stored_objects(server, group, plural)
    ]
    if image_policies := await stored_objects(server, *_IMAGE_POLICIES):
        registries = await _registries_of_workloads(server)
        found += [(_IMAGE_POLICIES[1], policy, registries) for policy in image_policies]
    return {
        obj["metadata"]["uid"]: msgspec.json.encode(
            egress.Exemption(f"{plural} {meta.key_of(obj)}", obj["metadata"].get("generation", 0), entries)
        ).decode()
        for plural, obj, entries in found
        if entries
    }


async def stored_objects(server: ApiServer, group: str, plural: str) -> list[JSONObject]:
    registered = server.registry.any_version(group, plural)
    return list((await registered.store.list())["items"]) if registered else []


async def _registries_of_workloads(server: ApiServer) -> list[str]:
    """Return ``HOST:PORT`` of the image registries that stored workloads name.

    Image policies may have to contact them, so they need egress exemptions.
    """
    specs = [obj.get("spec") for kind in WORKLOADS for obj in await stored_objects(server, *kind)]
    hosts = {image.partition("/")[0] for image in _locations(specs) if "/" in image}
    return sorted({egress.entry_for(f"{scheme}://{host}") for host in hosts for scheme in ("http", "https")} - {""})


def _entries(spec: object, status: JSONObject) -> list[str]:
    """Return the egress allow-list entries for the destinations named in an object's ``spec`` and ``status``.

    An object with a ``completionTime`` gets none. File paths count only if the object has already loaded the file.
    """
    if status.get("completionTime"):
        return []
    is_active = status.get("policyStatus") == "active"
    loaded = set(map(egress.entry_for, _locations(spec if is_active else status, _FILE_FIELDS)))
    named = set(map(egress.entry_for, _locations([spec, status]))) - {""}
    return sorted(entry for entry in named if entry in loaded or not entry.startswith("/"))


def _locations(value: object, fields: frozenset[str] = _LOCATION_FIELDS) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _locations(item, fields)
    elif isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(item, str):
                yield from _locations(item, fields)
            elif key in fields or (key == "value" and value.get("name") == "bundle" and "bundle" in fields):
                yield item


async def publish_local_registry(address: str, server: ApiServer) -> None:
    """Publish the local image registry's address in the KEP-1755 ConfigMap; "" removes it.

    A ConfigMap that an administrator created is left unchanged.
    """
    store = server.registry.store_of("", "configmaps")
    namespace, name = egress.LOCAL_REGISTRY_NAMESPACE, egress.LOCAL_REGISTRY_NAME
    data = {egress.LOCAL_REGISTRY_KEY: f'host: "{address}"\n'}
    live = next((item for item in (await store.list(namespace))["items"] if meta.name(item) == name), None)
    if live is not None:
        if live.get("data") == data or not _MANAGED.items() <= meta.labels(live).items():
            return
        with suppress_status("NotFound"):  # another server of the cluster starts at the same time
            await store.delete(namespace, name)
    if address:
        await create_config_map(server, namespace, name, data)


async def create_config_map(server: ApiServer, namespace: str, name: str, data: dict[str, str]) -> None:
    config_map: JSONObject = {
        "metadata": {"name": name, "namespace": namespace, "labels": dict(_MANAGED)},
        "data": data,
    }
    with suppress_status("AlreadyExists"):  # another server of the cluster starts at the same time
        await server.registry.store_of("", "configmaps").create(config_map, namespace=namespace)
