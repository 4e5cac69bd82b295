"""The configuration resolver: retrieves URIs, merges them and expands references.

A reference is ``${scheme:value}``, and ``${NAME}`` means ``${env:NAME}``. As a whole scalar it may have any type;
inside a string it is a string. ``$$`` is a dollar sign.
"""

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from sextant._systems.collector.confmap.documents import (
    ConfmapError,
    Expanded,
    Retrieved,
    as_map,
    merge,
    merge_appending,
)

type Provider = Callable[[str], Awaitable[Retrieved]]
"""Retrieves a configuration URI, given the part after the scheme."""

MAX_EXPANSIONS: Final = 1000
MAX_CHARACTERS: Final = 16 << 20
_URI: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]+):(.*)", re.DOTALL)
_DRIVE: Final = re.compile(r"[A-z]:")


class Resolver:
    """Resolves the configuration at ``uris``, where later ones override earlier ones.

    The default scheme is ``file``.
    """

    def __init__(
        self,
        uris: Sequence[str],
        providers: Mapping[str, Provider],
        *,
        default_scheme: str = "env",
        appends_lists: bool = False,
    ) -> None:
        self._providers = providers
        self._default = default_scheme
        self._merge = merge_appending if appends_lists else merge
        self._locations = [self._location(uri) for uri in uris]

    def _location(self, uri: str) -> tuple[str, str]:
        if ":" not in uri or _DRIVE.match(uri):
            return "file", uri
        scheme, value = _parsed(uri)
        if scheme not in self._providers:
            raise ConfmapError(f'unsupported scheme on URI "{uri}" (valid values: {sorted(self._providers)})')
        return scheme, value

    async def resolve(self) -> dict[str, Any]:
        """Return the merged configuration. Values that came from references are ``Expanded``.

        Raises:
            ConfmapError: a URI or reference cannot be retrieved.

        """
        merged: dict[str, Any] = {}
        for scheme, value in self._locations:
            try:
                found = await self._providers[scheme](value)
            except ConfmapError as error:
                raise ConfmapError(f"cannot retrieve the configuration: {error}") from error
            self._merge(merged, as_map(found))
        return await self.expand(merged)

    async def expand(self, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return a copy of a configuration map with its ``${...}`` references replaced by their values.

        Raises:
            ConfmapError: a reference cannot be retrieved.

        """
        return {key: _unescaped(await self._expanded(value)) for key, value in given.items()}

    async def _expanded(self, value: Any) -> Any:
        """Expand references repeatedly until none is left."""
        if isinstance(value, dict):
            return {key: await self._expanded(inner) for key, inner in value.items()}
        if isinstance(value, list):
            return [await self._expanded(inner) for inner in value]
        for _ in range(MAX_EXPANSIONS):
            value, is_changed = await self._once(value)
            if not is_changed:
                return value
        raise ConfmapError("too many recursive expansions")

    async def _once(self, value: Any) -> tuple[Any, bool]:
        if isinstance(value, str):
            return await self._text(value)
        if isinstance(value, Expanded):
            return await self._again(value)
        if isinstance(value, dict):
            pairs = {key: await self._once(inner) for key, inner in value.items()}
            return {key: inner for key, (inner, _) in pairs.items()}, any(changed for _, changed in pairs.values())
        if isinstance(value, list):
            items = [await self._once(inner) for inner in value]
            return [inner for inner, _ in items], any(changed for _, changed in items)
        return value, False

    async def _again(self, value: Expanded) -> tuple[Any, bool]:
        inner, is_changed = await self._once(value.value)
        if isinstance(inner, str | Expanded):
            return inner, is_changed
        try:
            text, text_changed = await self._once(value.text)
        except ConfmapError:
            # a comment or a text in it: only the value counts
            return inner, is_changed
        if isinstance(text, str):
            return Expanded(inner, text), is_changed or text_changed
        return inner, is_changed

    async def _text(self, text: str) -> tuple[Any, bool]:
        reference = self._reference(text)
        if not reference:
            return text, False
        found = await self._retrieve(reference)
        if reference == text:
            return (found.value if found.text is None else Expanded(found.value, found.text)), True
        replacement = found.value if found.text is None and isinstance(found.value, str) else found.text
        if replacement is None:
            raise ConfmapError(
                f"expanding {reference}: retrieved value does not have unambiguous string representation"
            )
        expanded = text.replace(reference, replacement)
        if len(expanded) > MAX_CHARACTERS:
            raise ConfmapError(f"expanding {reference}: the text grows beyond {MAX_CHARACTERS} characters")
        return expanded, True

    def _reference(self, text: str) -> str:
        """Return the first innermost unescaped ``${…}``, or "" if there is none."""
        start = 0
        while (close := text.find("}", start)) >= 0:
            opening = text.rfind("${", start, close + 1)
            if opening < 0 or (not self._default and ":" not in text[opening:close]):
                start = close + 1
                continue
            dollars = opening - len(text[start:opening].rstrip("$")) - start
            if not dollars % 2:
                return text[opening : close + 1]
            start = close + 1
        return ""

    async def _retrieve(self, reference: str) -> Retrieved:
        uri = reference[2:-1]
        scheme, value = _parsed(uri if ":" in uri else f"{self._default}:{uri}")
        if "$" in value:
            raise ConfmapError(f"the uri \"{scheme}:{value}\" contains unsupported characters ('$')")
        if scheme not in self._providers:
            raise ConfmapError(f'scheme "{scheme}" is not supported for uri "{scheme}:{value}"')
        return await self._providers[scheme](value)


def _parsed(uri: str) -> tuple[str, str]:
    match = _URI.fullmatch(uri)
    if match is None:
        raise ConfmapError(f'invalid uri: "{uri}"')
    return match[1], match[2]


def _unescaped(value: Any) -> Any:
    if isinstance(value, str):
        return value.replace("$$", "$")
    if isinstance(value, Expanded):
        return Expanded(_unescaped(value.value), value.text.replace("$$", "$"))
    if isinstance(value, dict):
        return {key: _unescaped(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [_unescaped(inner) for inner in value]
    return value
