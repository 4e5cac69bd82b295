"""A status write for trusted code in the server's process, without admission, validation or a field manager."""

from collections.abc import Callable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds import zerovalues
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy, encode
from sextant._systems.kubernetes.apiserver.request.body import clean


async def write_status(
    registered: RegisteredResource, old: JSONObject, status: JSONObject, observe: Callable[[Commit, JSONObject], None]
) -> JSONObject | None:
    """Store and return an object that shares its unchanged parts with ``old``. None if another write came first."""
    store = registered.store
    stored = old.get("status") or {}
    unchanged = {key: value for key, value in stored.items() if key in status and status[key] == value}
    changed = {key: value for key, value in status.items() if key not in unchanged}
    part = copy({"status": changed})
    with store.rules.updating(old):
        _, errors = clean(part, registered)
        assert not errors, errors
        zerovalues.normalize(old["apiVersion"], old["kind"], part)
        new = old | {"metadata": dict(old["metadata"]), "status": part["status"] | unchanged}
        store.rules.strategy.prepare_status_update(new, old)
    if new == old:
        return old
    key = store.kind.objects.key(meta.namespace(old), meta.name(old))
    value = encode(new)
    revision = await store.kind.objects.replace(key, value, int(meta.resource_version(old)))
    if revision is None:
        return None
    new["metadata"]["resourceVersion"] = str(revision)
    observe(Commit(store.rules.resource, key, revision, None, value), new)
    return new
