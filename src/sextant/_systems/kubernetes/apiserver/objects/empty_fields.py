"""The empty lists and maps that Kubernetes shows to admission, and loses only in storage.

They are a built-in kind's lists without ``omitempty``, such as a role's rules, and those in the metadata of a custom
resource that an apply or a webhook's patch has made. Strategies and stored objects never have them.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.zerovalues import empty_lists

type EmptyFields = list[tuple[JSONObject, str, object]]
"""Each field's holder, name and value."""

_METADATA: JSONObject = {"generateName": "", "labels": {}, "annotations": {}, "finalizers": [], "ownerReferences": []}


def take(obj: JSONObject, zero: JSONObject) -> EmptyFields:
    """Remove and return the empty fields. ``zero`` is the kind's zero object, which a custom resource lacks."""
    if zero:
        return [(holder, name, holder.pop(name)) for holder, name in empty_lists(obj, zero)]
    metadata = meta.metadata(obj)
    return [(metadata, name, metadata.pop(name)) for name, empty in _METADATA.items() if metadata.get(name) == empty]


def show(fields: EmptyFields) -> None:
    for holder, name, value in fields:
        holder.setdefault(name, value)


def hide(fields: EmptyFields) -> None:
    for holder, name, value in fields:
        if holder.get(name) == value:
            del holder[name]
