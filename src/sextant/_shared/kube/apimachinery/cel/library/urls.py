"""The CEL URL library, ``url('https://example.com/path')``, and JSON patch key escaping."""

import re
from typing import Final
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import text_cost
from sextant._shared.kube.apimachinery.cel.values import EvaluationError

URLS: Final = Library()
define = URLS.define
KIND: Final = "kubernetes.URL"
_SCHEME: Final = re.compile(r"[a-zA-Z][a-zA-Z0-9+.\-]*:")


class URLValue:
    """The CEL value of a URL."""

    __slots__ = ("parts",)
    cel_type = KIND

    def __init__(self, parts: SplitResult) -> None:
        self.parts = parts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, URLValue) and self.parts == other.parts

    def __hash__(self) -> int:
        return hash(self.parts)

    @property
    def host(self) -> str:
        return self.parts.netloc.rpartition("@")[2]


def parse_url(text: str) -> URLValue:
    """Read an absolute URI or an absolute path, as Go's ``url.ParseRequestURI``.

    Raises:
        EvaluationError: it is neither.

    """
    if not text or any(ord(char) < 0x20 or char == "\x7f" for char in text):
        raise EvaluationError(f'URL parse error during conversion from string: parse "{text}": invalid URI for request')
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError as error:
        raise EvaluationError(f'URL parse error during conversion from string: parse "{text}": {error}') from error
    is_absolute = text.startswith("/") or (_SCHEME.match(text) is not None and (parts.netloc or parts.path[:1] == "/"))
    if not is_absolute or re.search(r"%(?![0-9a-fA-F]{2})", parts.path):
        raise EvaluationError(f'URL parse error during conversion from string: parse "{text}": invalid URI for request')
    return URLValue(parts)


@define(f"url(string) {KIND}", cost=text_cost)
def url(text: str) -> URLValue:
    return parse_url(text)


@define("isURL(string) bool")
def is_url(text: str) -> bool:
    try:
        parse_url(text)
    except EvaluationError:
        return False
    return True


@define(f"({KIND}).getScheme() string")
def scheme(one: URLValue) -> str:
    return one.parts.scheme


@define(f"({KIND}).getHost() string")
def host(one: URLValue) -> str:
    return one.host


@define(f"({KIND}).getHostname() string")
def hostname(one: URLValue) -> str:
    found = one.host
    if found.startswith("["):
        return found[1:].partition("]")[0]
    return found.rpartition(":")[0] if ":" in found else found


@define(f"({KIND}).getPort() string")
def port(one: URLValue) -> str:
    return "" if one.parts.port is None else str(one.parts.port)


@define(f"({KIND}).getEscapedPath() string")
def escaped_path(one: URLValue) -> str:
    return quote(unquote(one.parts.path), safe="/:@!$&'()*+,;=~-._")


@define(f"({KIND}).getQuery() map<string,list<string>>")
def query(one: URLValue) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for key, value in parse_qsl(one.parts.query, keep_blank_values=True):
        found.setdefault(key, []).append(value)
    return found


@define("jsonpatch.escapeKey(string) string", cost=text_cost)
def escape_key(text: str) -> str:
    return text.replace("~", "~0").replace("/", "~1")
