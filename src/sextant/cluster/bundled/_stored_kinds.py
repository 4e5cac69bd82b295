"""The CRDs and the APIService that a cluster with the defaults of 0.1.0 stores, and that its programs may look for."""

from copy import deepcopy
from typing import Final

from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.apiserver.aggregation import remote
from sextant.apiserver.aggregation.local import MANAGED
from sextant.apiserver.crd import definition
from sextant.apiserver.objects.contract import DeleteOptions, WriteOptions
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.foundation.jsonio import JSONObject

_METRICS_GROUP: Final = "metrics.k8s.io"


async def store_definition(registry: ResourceRegistry, crd: JSONObject, field_manager: str) -> None:
    """Create a bundled CRD, or bring it up to date. One that a user has changed stays as it is."""

    async def transform(live: JSONObject | None) -> JSONObject:
        wanted = deepcopy(crd)  # the store fills in what it is given
        if live is None:
            return wanted
        return {**live, "spec": wanted["spec"]} if meta.field_managers(live) == {field_manager} else live

    store = registry.store_of(definition.GROUP, definition.PLURAL)
    options = WriteOptions(field_manager=field_manager)
    await store.update("", meta.name(crd), transform, allow_create=True, options=options)


async def register_metrics_api(registry: ResourceRegistry) -> None:
    """Create the local APIServices of the resource metrics, where there are none of their names."""
    store = registry.store_of(remote.GROUP, "apiservices")
    for version in ("v1", "v1beta1"):
        spec = {"group": _METRICS_GROUP, "version": version, "groupPriorityMinimum": 1000, "versionPriority": 100}
        metadata = {"name": f"{version}.{_METRICS_GROUP}", "labels": {MANAGED: "true"}}
        with suppress_status("AlreadyExists"):
            await store.create({"metadata": metadata, "spec": spec})


async def unregister_metrics_api(registry: ResourceRegistry) -> None:
    """Free the name for metrics-server's APIService."""
    store = registry.store_of(remote.GROUP, "apiservices")
    for live in (await store.list())["items"]:
        is_local = MANAGED in meta.labels(live) and not live["spec"].get("service")
        if is_local and live["spec"].get("group") == _METRICS_GROUP:
            with suppress_status(404):
                await store.delete("", meta.name(live), DeleteOptions(uid=meta.uid(live)))
