"""Pruning and defaulting of objects after a webhook or policy has mutated them."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.body import clean_merged, fill_defaults


def prune_and_default(obj: JSONObject, registered: RegisteredResource, *, keep_nulls: bool = False) -> JSONObject:
    """Prune unknown fields from ``obj`` and apply defaults, in place; return it. See `fill_defaults` for nulls.

    Raises:
        StatusError: 500, a value has the wrong type.

    """
    if obj.get("kind") != registered.resource.kind:
        return obj
    errors = clean_merged(obj, registered)
    if errors:
        raise status.internal(errors[0].message)
    fill_defaults(obj, registered, keep_nulls=keep_nulls)
    return obj


async def replace_object(
    request: AdmissionRequest, new: JSONObject, registered: RegisteredResource, versions: VersionConverter
) -> None:
    """Replace an admission request's object with the mutated object ``new``.

    ``new`` is in the resource version ``registered``, and is converted back to the version of the request.
    """
    found = await versions.convert(new, registered, request.registered)
    assert found is not None
    request.put(found)
