"""Removes stored CRDs in favour of fallback definitions, and keeps their objects."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.etcd.engine import Compare, CompareResult, CompareTarget, DeleteRangeRequest, Engine, TxnRequest
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.persistence.keys import object_key, resource_prefix

_PREFIX = resource_prefix(definition.GROUP, definition.PLURAL, built_in=True)


async def unstore_definition(engine: Engine, crd: JSONObject) -> None:
    """Remove a CRD, unless it has changed or is being deleted.

    Its key is deleted in the store, since a deletion through the API would delete the objects too.
    """
    if not definition.is_terminating(crd):
        key = object_key(_PREFIX, "", meta.name(crd))
        is_unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, int(meta.resource_version(crd)))
        await engine.txn(TxnRequest((is_unchanged,), (DeleteRangeRequest(key),)))
