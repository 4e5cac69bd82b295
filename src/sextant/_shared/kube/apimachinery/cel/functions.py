"""CEL function libraries: overload declarations for the checker, and their implementations.

Declarations are strings: ``(string).startsWith(string) bool`` is a method, ``size(list<A>) int`` a function, and
``ip.isCanonical(string) bool`` a namespaced function.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sextant._shared.kube.apimachinery.cel.types import Bindings, Type, bound, fits, parse_type
from sextant._shared.kube.apimachinery.cel.values import EvaluationError, type_name

type Cost = Callable[..., int]
_DECLARATION: Final = re.compile(r"(?:\((?P<self>.+?)\)\.)?(?P<name>[^(]+)\((?P<given>.*)\) (?P<result>.+)")


@dataclass(frozen=True, slots=True, eq=False)
class Overload:
    """One overload of a function. ``cost`` computes a call's cost from its arguments; the default is 1.

    ``work`` gives the effort in the same units, where it can be much more than what Kubernetes charges.
    """

    name: str
    params: tuple[Type, ...]
    result: Type
    is_method: bool
    call: Callable[..., Any]
    cost: Cost | None
    work: Cost | None = None

    def accepts(self, types: Sequence[Type]) -> Type | None:
        """Return the result's type for arguments of these types; None if they do not fit."""
        bindings: Bindings = {}
        if len(types) != len(self.params) or not all(
            map(lambda a, b: fits(a, b, bindings), self.params, types, strict=False)
        ):
            return None
        return bound(self.result, bindings)


class Library:
    """A CEL function library: the overloads of each function name."""

    def __init__(self) -> None:
        self.overloads: dict[str, list[Overload]] = {}

    def define[F: Callable[..., Any]](
        self, *declarations: str, cost: Cost | None = None, work: Cost | None = None
    ) -> Callable[[F], F]:
        """Decorator that registers a function as the implementation of one or more CEL overloads.

        Each declaration is a signature such as ``(string).startsWith(string) bool``. ``cost`` computes a call's cost
        from its arguments; the default is 1.
        """

        def declared(call: F) -> F:
            for text in declarations:
                self._add(text, call, cost, work)
            return call

        return declared

    def _add(self, text: str, call: Callable[..., Any], cost: Cost | None, work: Cost | None) -> None:
        match = _DECLARATION.fullmatch(text)
        if match is None:
            raise ValueError(f"{text!r} declares no function")
        given = [match["self"]] if match["self"] else []
        given += _parted(match["given"])
        params = tuple(parse_type(argument) for argument in given)
        overload = Overload(match["name"], params, parse_type(match["result"]), bool(match["self"]), call, cost, work)
        self.overloads.setdefault(match["name"], []).append(overload)


def _parted(text: str) -> Iterable[str]:
    """Split at commas that are not within ``<>``."""
    depth, part = 0, ""
    for char in text:
        depth += {"<": 1, ">": -1}.get(char, 0)
        if char == "," and not depth:
            yield part
            part = ""
        else:
            part += char
    if part.strip():
        yield part


def joined(libraries: Iterable[Library]) -> dict[str, list[Overload]]:
    found: dict[str, list[Overload]] = {}
    for library in libraries:
        for name, overloads in library.overloads.items():
            found.setdefault(name, []).extend(overloads)
    return found


def dispatcher(overloads: Sequence[Overload]) -> tuple[Callable[..., Any], Cost | None]:
    """Return the implementation and the cost function of a CEL call that matches several overloads.

    Both choose the overload at run time, by the first argument's type. A cost function of None means a cost of 1.
    """
    first = overloads[0]
    if all(overload.call is first.call for overload in overloads):
        return first.call, first.cost
    by_type = {overload.params[0].name if overload.params else "": overload for overload in reversed(overloads)}
    general = next((one for name, one in by_type.items() if len(name) == 1 or name == "dyn"), None)

    def chosen(*arguments: Any) -> Any:
        found = by_type.get(type_name(arguments[0]), general)
        if found is None:
            raise no_overload(first.name, *arguments)
        return found.call(*arguments)

    def cost(*arguments: Any) -> int:
        found = by_type.get(type_name(arguments[0]), general)
        return 1 if found is None or found.cost is None else found.cost(*arguments)

    return chosen, cost


def no_overload(name: str, *arguments: Any) -> EvaluationError:
    return EvaluationError(f"no such overload: {name}({', '.join(map(type_name, arguments))})")
