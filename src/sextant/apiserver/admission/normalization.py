"""Objects that others have changed, brought back into the shape of their kind."""

from sextant.apimachinery import status
from sextant.apiserver.admission.chain import AdmissionRequest
from sextant.apiserver.admission.versions import Versions
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.request.body import clean, fill_defaults
from sextant.foundation.jsonio import JSONObject


def shaped(obj: JSONObject, registered: RegisteredResource) -> JSONObject:
    """Return ``obj``, changed in place: without what its kind does not know, and with its defaults.

    Raises:
        StatusError: 500, a value has the wrong type.

    """
    if obj.get("kind") != registered.resource.kind:
        return obj
    _, errors = clean(obj, registered)
    if errors:
        raise status.internal(errors[0].message)
    fill_defaults(obj, registered)
    return obj


async def replaced(
    request: AdmissionRequest, new: JSONObject, registered: RegisteredResource, versions: Versions
) -> None:
    """Put ``new``, which has the version ``registered``, in the place of the object that is written."""
    found = await versions.convert(new, registered, request.registered)
    assert found is not None
    request.put(found)
