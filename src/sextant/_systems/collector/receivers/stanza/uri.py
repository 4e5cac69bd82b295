"""Request URIs and query strings, split as Go's ``url.ParseRequestURI`` and ``url.ParseQuery`` do."""

import re
from ipaddress import IPv6Address
from typing import Any, Final
from urllib.parse import quote, unquote, unquote_plus, unquote_to_bytes

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9a-fA-F]{2})")
_SCHEME: Final = re.compile(r"([a-zA-Z][a-zA-Z0-9+.-]*):(?://([^/]*))?")
_USERINFO: Final = re.compile(r"[\w.~!$&'()*+,;=:@%-]*", re.ASCII)
_ESCAPED_PATH: Final = re.compile(r"[\w.~!$&'()*+,;=:@%/\[\]-]*", re.ASCII)
_BAD_HOST: Final = re.compile(r"[ #\[\\^`{|}]|%(?!25)[0-7]")
_PORT: Final = re.compile(r":([0-9]*)$")


def parse_uri(text: str) -> dict[str, Any]:
    """Return those of scheme, user, host, port, path and query that a URI has. A ``#`` starts no fragment.

    Raises:
        ValueError: the text is not an absolute URI, an absolute path, ``*``, or a query that starts with ``?``.

    """
    target, separator, query = text.partition("?")
    parts: dict[str, Any] = {}
    if text == "*":
        parts["path"] = text
    elif target or not separator:
        if _CONTROL.search(text):
            raise ValueError("invalid control character in URL")
        parts = _target(target)
    if query and (parameters := _parameters(query, is_strict=not target)):
        parts["query"] = parameters
    return parts


def _target(target: str) -> dict[str, Any]:
    if target.startswith("/"):
        return {"path": _path(target)}
    found = _SCHEME.match(target)
    if found is None:
        raise ValueError("invalid URI for request")
    scheme, rest = found[1].lower(), target[found.end() :]
    parts = {"scheme": scheme, **_authority(scheme, found[2] or ""), "path": _path(rest) if rest[:1] == "/" else ""}
    return {key: part for key, part in parts.items() if part}


def _authority(scheme: str, authority: str) -> dict[str, str]:
    userinfo, _, address = authority.rpartition("@")
    if _BAD_ESCAPE.search(authority) or not _USERINFO.fullmatch(userinfo):
        raise ValueError("invalid URL escape or userinfo")
    port = _PORT.search(address)
    host = address[: port.start()] if port else address
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        IPv6Address(unquote(host))
    elif ":" in host and (not port or scheme in {"http", "https"}):
        raise ValueError("invalid port after host")
    if _BAD_HOST.search(host):
        raise ValueError("invalid character in host name")
    return {"user": unquote(userinfo.partition(":")[0]), "host": unquote(host), "port": port[1] if port else ""}


def _path(path: str) -> str:
    if "%" in path and _BAD_ESCAPE.search(path):
        raise ValueError("invalid URL escape")
    return path if _ESCAPED_PATH.fullmatch(path) else quote(unquote_to_bytes(path), safe="$&+,/:;=@")


def _parameters(query: str, *, is_strict: bool) -> dict[str, list[str]]:
    """Return a query's parameters. A malformed one is left out, or is an error if ``is_strict``."""
    parameters: dict[str, list[str]] = {}
    for pair in filter(None, query.split("&")):
        if ";" not in pair and not ("%" in pair and _BAD_ESCAPE.search(pair)):
            key, _, value = pair.partition("=")
            parameters.setdefault(unquote_plus(key), []).append(unquote_plus(value))
        elif is_strict:
            raise ValueError("invalid URL escape or semicolon in query")
    return parameters
