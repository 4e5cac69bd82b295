"""The CustomResourceDefinitions in a checkout's files, also those that nothing in it deploys."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.custom.schemas import FoundSchema, defined_schema, structural
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError


class Definitions:
    """Finds a kind's schema among the CustomResourceDefinitions of a checkout.

    Reads the files only when a schema is asked for. One that cannot be read, such as a template, has none.
    """

    def __init__(self, tree: Path) -> None:
        self._tree = tree

    def find(self, api_version: str, kind: str) -> FoundSchema | None:
        api_group = api_version.partition("/")[0]
        for name, data in self._files.items():
            if api_group.encode() in data and (schema := defined_schema(_objects(name, data), api_version, kind)):
                return FoundSchema(structural(schema), name)
        return None

    @cached_property
    def _files(self) -> dict[str, bytes]:
        paths: list[Path] = []
        with suppress(RenderError, UnavailableError):
            paths = [path for path in files.walk(self._tree, self._tree) if path.suffix in (".yaml", ".yml")]
        found = {}
        for path in paths:
            with suppress(RenderError, UnavailableError):
                if b"openAPIV3Schema" in (data := files.read(self._tree, path)):
                    found[files.shown(self._tree, path)] = data
        return found


def _objects(name: str, data: bytes) -> Iterator[JSONObject]:
    with suppress(RenderError, UnavailableError):
        yield from files.documents(data, name)
