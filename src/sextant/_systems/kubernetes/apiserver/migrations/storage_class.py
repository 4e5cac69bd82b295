"""Lets claims grow in the default StorageClass of 0.1.0, which did not say whether they may."""

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.bootstrap import storage_classes
from sextant._systems.kubernetes.apiserver.migrations.stored import StoredObjects, built_in_prefix
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode


async def allow_expansion(objects: StoredObjects) -> None:
    await objects.rewrite_all(built_in_prefix("storage.k8s.io", "storageclasses"), _with_expansion)


def _with_expansion(value: bytes) -> bytes:
    stored = orjson.loads(value)
    defaults = {meta.name(default): default["provisioner"] for default in storage_classes()}
    is_default = defaults.get(meta.name(stored)) == stored["provisioner"]
    if not is_default or "allowVolumeExpansion" in stored:  # an explicit false is the user's
        return value
    return encode(stored | {"allowVolumeExpansion": True})
