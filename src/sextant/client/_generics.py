"""The type variables and base classes through which the client carries the type of a resource's objects.

Each variable defaults to a plain dict, so a bare ``ResourceType`` or ``Lister`` is one of plain dicts. Only type
checkers need the defaults and the type arguments, so at run time the classes ignore them.
"""

from typing import TYPE_CHECKING

__all__ = [
    "Exactly",
    "Generic",
    "InputT_contra",
    "ObjectList",
    "ObjectT",
    "ObjectT_co",
    "ObjectT_contra",
    "SameInputT_contra",
    "Writable",
]

if TYPE_CHECKING:
    from typing import Any, Generic, Protocol, TypedDict, TypeVar

    from sextant.foundation.jsonio import JSONMapping, JSONObject

    ObjectT = TypeVar("ObjectT", bound=JSONMapping, default=JSONObject)
    ObjectT_co = TypeVar("ObjectT_co", default=JSONObject, covariant=True)
    # Without a context, pyright gives the parameters of a handler's lambda the bound, not the default.
    ObjectT_contra = TypeVar("ObjectT_contra", bound=Any, default=JSONObject, contravariant=True)
    InputT_contra = TypeVar("InputT_contra", default=ObjectT_co, contravariant=True)
    SameInputT_contra = TypeVar("SameInputT_contra", default=ObjectT_co, contravariant=True)

    _Class_contra = TypeVar("_Class_contra", contravariant=True)

    class Exactly(Protocol[_Class_contra]):
        """A class that declares ``_same_class(self, other: Self)``, but none of its subclasses.

        The overloads for typed resources ask for it as ``self``. So a subclass that overrides such a method needs to
        match only the overload for plain dicts.
        """

        def _same_class(self, other: _Class_contra, /) -> None: ...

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
    import typing
    from typing import TypeVar

    ObjectT = TypeVar("ObjectT")
    ObjectT_co = TypeVar("ObjectT_co", covariant=True)
    ObjectT_contra = TypeVar("ObjectT_contra", contravariant=True)
    InputT_contra = TypeVar("InputT_contra", contravariant=True)
    SameInputT_contra = TypeVar("SameInputT_contra", contravariant=True)
    ObjectList = dict

    class Generic:
        """Ignores its type arguments, all of which ``typing.Generic`` would demand."""

        __slots__ = ()

        def __class_getitem__(cls, arguments: object) -> object:
            if issubclass(cls, typing.Generic):  # a subclass with type parameters of its own
                return super().__class_getitem__(arguments)
            return cls

    Exactly = Generic


class Writable(Generic[ObjectT_co, InputT_contra, SameInputT_contra]):
    """The base of ``ResourceType``. It repeats the input type, for parameters of ``InputT | SameInputT``.

    With a single variable, mypy would also infer it from the dict that is passed, and fail. It infers nothing from a
    union of two, so it takes them from the resource, and then checks the dict's keys.
    """

    __slots__ = ()
