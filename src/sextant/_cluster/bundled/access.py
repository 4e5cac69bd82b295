"""Roles that let a system read exactly the objects that one of its resources names."""

from collections.abc import Iterable

from sextant._cluster.bundled.objects import MANAGED_BY
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ROLEBINDINGS, ROLES
from sextant._shared.kube.client.rest import RestClient


async def grant_reads(
    client: RestClient, user: str, owner: JSONObject, references: Iterable[tuple[str, str]], field_manager: str
) -> None:
    """Let ``user`` get the core objects, by resource and name, in the namespace of ``owner``, which owns the grant."""
    name, namespace = f"{user}:{meta.uid(owner)}", meta.namespace(owner)
    rules = [
        {"verbs": ["get"], "apiGroups": [""], "resources": [plural], "resourceNames": [referenced]}
        for plural, referenced in sorted(set(references))
    ]
    if not rules and await find(client, ROLES, name, namespace) is None:
        return
    reference = {field: owner[field] for field in ("apiVersion", "kind")}
    reference |= {"name": meta.name(owner), "uid": meta.uid(owner)}
    metadata = {"name": name, "namespace": namespace, "labels": MANAGED_BY, "ownerReferences": [reference]}
    binding: JSONObject = {
        "roleRef": {"apiGroup": ROLES.group, "kind": ROLES.kind, "name": name},
        "subjects": [{"apiGroup": ROLES.group, "kind": "User", "name": user}],
    }
    for resource, fields in ((ROLES, {"rules": rules}), (ROLEBINDINGS, binding)):
        wanted = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
        await client.apply(resource, wanted, field_manager=field_manager, force=True)
