"""The type variables and base classes through which the client carries the type of a resource's objects.

Each variable defaults to a plain dict, so a bare ``ResourceType`` or ``Lister`` is one of plain dicts.
"""

from typing import TYPE_CHECKING, Any, Generic, TypedDict, TypeVar

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

ObjectT = TypeVar("ObjectT", bound=JSONMapping, default=JSONObject)
ObjectT_co = TypeVar("ObjectT_co", default=JSONObject, covariant=True)
# Without a context, pyright gives the parameters of a handler's lambda the bound, not the default.
ObjectT_contra = TypeVar("ObjectT_contra", bound=Any, default=JSONObject, contravariant=True)
InputT_contra = TypeVar("InputT_contra", default=ObjectT_co, contravariant=True)
SameInputT_contra = TypeVar("SameInputT_contra", default=ObjectT_co, contravariant=True)

OPENAPI_NAME = "kubernetes_definition"
"""The key, in the ``extra`` of a msgspec ``Meta``, by which a type of ``client.types`` names its OpenAPI definition."""

if TYPE_CHECKING:
    _PageMeta = TypedDict("_PageMeta", {"continue": str, "remainingItemCount": int}, total=False)

    class PageMeta(_PageMeta):
        resourceVersion: str  # noqa: N815 - a key of the JSON

    class ObjectList(TypedDict, Generic[ObjectT]):
        """A list of objects, or one page of it. ``metadata`` has ``continue`` if more pages follow."""

        apiVersion: str
        kind: str
        metadata: PageMeta
        items: list[ObjectT]

else:
    ObjectList = dict


class Writable(Generic[ObjectT_co, InputT_contra, SameInputT_contra]):
    """The base of ``ResourceType``. It repeats the input type, for parameters of ``InputT | SameInputT``.

    With a single variable, mypy would also infer it from the dict that is passed, and fail. It infers nothing from a
    union of two, so it takes them from the resource, and then checks the dict's keys.
    """

    __slots__ = ()
