"""The compiled OpenAPI schema, which validates, defaults, prunes and decodes documents."""

from collections.abc import Callable
from functools import cached_property, lru_cache
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.field import FieldError, Path, invalid
from sextant._shared.kube.apimachinery.schema.decoding import DecodeError, build_decoder
from sextant._shared.kube.apimachinery.schema.defaulting_pruning import build_defaulter, build_pruner
from sextant._shared.kube.apimachinery.schema.navigation import References as Family
from sextant._shared.kube.apimachinery.schema.navigation import Resolve, SchemaNode, resource_schema
from sextant._shared.kube.apimachinery.schema.validator import build_validator

__all__ = ["NestingError", "Schema", "compile_schema", "resource_schema"]


class NestingError(ValueError):
    """The document is nested too deeply to be processed."""


class References(Family["Schema"]):
    """A set of compiled schemas that can reference each other, kept in ``nodes``."""

    def __init__(self, nodes: dict[bytes, Schema], resolve: Resolve | None) -> None:
        super().__init__(Schema, resolve)
        self._nodes = nodes


def compile_schema(openapi: JSONObject, resolve: Resolve | None = None) -> Schema:
    """Return the Schema for an OpenAPI schema dict.

    It is compiled lazily, and schemas with the same ``resolve`` function share their ``$ref`` targets.
    """
    return (References({}, None) if resolve is None else _references(resolve)).node(openapi)


@lru_cache(maxsize=16)
def _references(resolve: Resolve) -> References:
    return References({}, resolve)


class Schema(SchemaNode):
    """A compiled OpenAPI schema node. Its properties serve patching and server-side apply.

    Its methods take the root of a document; ``prune``, ``default`` and ``decode`` change it in place.
    """

    def validate(self, doc: Any, path: Path | None = None) -> list[FieldError]:
        """Report every violation of a custom resource's schema."""
        prefix = path.prefix if path is not None else ""
        try:
            problems = self.validator(doc) or ()
        except RecursionError:
            return [invalid(prefix or "<nil>", "", "must not be nested so deeply")]
        return [build((prefix + suffix).removeprefix(".")) for suffix, build in problems]

    def default(self, doc: Any) -> None:
        """Set defaults of absent fields; a null that is not allowed is dropped, or replaced by the default."""
        self._walk(self.defaulter, doc)

    def prune(self, doc: Any) -> list[str]:
        """Remove unknown fields and return their paths, sorted.

        The root's apiVersion, kind and metadata are always kept.
        """
        return sorted(path.removeprefix(".") for path in self._walk(self.pruner, doc) or ())

    def unknown_fields(self, doc: Any) -> list[str]:
        """Return the paths that ``prune`` would remove, without removing them."""
        return sorted(path.removeprefix(".") for path in self._walk(self.unknown_finder, doc) or ())

    def decode(self, doc: Any) -> tuple[list[str], list[DecodeError]]:
        """Normalize an object of a built-in kind in place, as decoding it into Go structs would.

        Unknown fields and nulls are removed, and quantities and times become canonical. Returns the paths of the
        unknown fields (sorted) and the type errors (in document order). After a type error the document must not be
        used.
        """
        unknown: list[str] = []
        errors: list[DecodeError] = []
        for suffix, problem in self._walk(self.decoder, doc) or ():
            if problem is None:
                unknown.append(suffix.removeprefix("."))
            else:
                errors.append(problem.at(suffix.removeprefix(".")))
        return sorted(unknown), errors

    def decode_errors(self, doc: Any) -> list[DecodeError]:
        """Return the type errors that Go's JSON decoder would report, without changing ``doc``.

        The server responds 400 with the first.
        """
        found = self._walk(self.type_finder, doc) or ()
        return [problem.at(suffix.removeprefix(".")) for suffix, problem in found if problem is not None]

    def _walk[Result](self, walker: Callable[[Any], Result], doc: Any) -> Result:
        try:
            return walker(doc)
        except RecursionError:
            raise NestingError("exceeded max depth") from None

    # The compiled walkers of this node; parents call these of their children. Built on first use.
    validator = cached_property(build_validator)
    defaulter = cached_property(build_defaulter)
    decoder = cached_property(lambda self: build_decoder(self, in_place=True))
    type_finder = cached_property(lambda self: build_decoder(self, in_place=False))
    pruner = cached_property(lambda self: build_pruner(self, remove=True, root=True))
    unknown_finder = cached_property(lambda self: build_pruner(self, remove=False, root=True))
    inner_pruner = cached_property(lambda self: build_pruner(self, remove=True, root=False))
    inner_unknown_finder = cached_property(lambda self: build_pruner(self, remove=False, root=False))
