"""ingress-nginx's annotations for external authentication: ``auth-url`` and its companions."""

import re
from typing import Final, NamedTuple
from urllib.parse import parse_qs

from sextant._systems.mesh.model.annotation_reader import URL_TEXT, AnnotationReader

_VARIABLE: Final = (
    r"\$(?:host|best_http_host|http_[a-z0-9_]+|(?:pass_access_)?scheme|(?:escaped_)?request_uri|request_method"
    r"|remote_addr)\b"
)
"""The nginx variables that ``assets/access.lua`` expands."""
_TEMPLATE: Final = rf"(?:{URL_TEXT}|\?|{_VARIABLE})*"
# https://$host/oauth2/auth?allowed_groups=staff
_URL: Final = re.compile(
    r"(?P<scheme>https?|\$scheme)://(?P<host>\$(?:(?:best_)?http_)?host|[A-Za-z0-9.-]+)(?::(?P<port>\d{1,5}))?"
    rf"(?P<path>(?:[/?]|\$request_uri\b){_TEMPLATE})?",
    re.ASCII,
)
# proxy_set_header X-Forwarded-Method $request_method
_SET_HEADER: Final = re.compile(rf"""proxy_set_header\s+([\w-]+)\s+(["']?)({_TEMPLATE})\2""", re.ASCII)
_METHODS: Final = "GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS"
_HEADERS: Final = {
    "x-original-url": "$scheme://$http_host$request_uri",
    "x-original-uri": "$request_uri",
    "x-original-method": "$request_method",
    "x-scheme": "$scheme",
    "x-sent-from": "nginx-ingress-controller",
    "x-real-ip": "$remote_addr",
    "x-forwarded-for": "$remote_addr",
    # Services decide by these too, so a client must not supply them.
    **dict.fromkeys(("x-forwarded-proto", "x-forwarded-host", "x-forwarded-uri", "x-forwarded-method"), ""),
}


class ExternalAuth(NamedTuple):
    """The request that decides about a client's. ``path``, ``signin`` and the headers' values may have variables."""

    is_tls: bool
    host: str
    """Empty for the host of the client's request."""
    port: int
    path: str
    method: str
    request_headers: tuple[tuple[str, str], ...]
    """An empty value removes the client's header."""
    response_headers: tuple[str, ...]
    signin: str
    always_sets_cookie: bool


def read_external_auth(reader: AnnotationReader) -> ExternalAuth | None:
    if not reader.has("auth-url"):
        return None
    url = _URL.fullmatch(reader.text("auth-url", _URL.pattern, "an HTTP URL with supported variables"))
    if url is None:
        return None
    redirect = reader.text("auth-request-redirect", _TEMPLATE, "a URL", "$request_uri")
    headers = _HEADERS | {"x-auth-request-redirect": redirect}
    headers |= reader.read("auth-snippet", _snippet_headers, dict[str, str]())
    copied = reader.text("auth-response-headers", r"[\w\s,-]*", "a list of header names")
    is_tls = url["scheme"] != "http"
    path = url["path"] or "/"
    return ExternalAuth(
        is_tls=is_tls,
        host="" if url["host"].startswith("$") else url["host"].lower().rstrip("."),
        port=int(url["port"] or (443 if is_tls else 80)),
        path=f"/{path}" if path.startswith("?") else path,
        method=reader.text("auth-method", f"({_METHODS})?", f"one of {_METHODS}") or "GET",
        request_headers=tuple(headers.items()),
        response_headers=tuple(copied.lower().replace(",", " ").split()),
        signin=_signin(reader),
        always_sets_cookie=bool(reader.flag("auth-always-set-cookie")),
    )


def _signin(reader: AnnotationReader) -> str:
    """Return the URL of the login page, with the parameter that leads back from it."""
    url = reader.text("auth-signin", _TEMPLATE, "a URL with supported variables")
    parameter = reader.text("auth-signin-redirect-param", r"[\w.-]+", "a parameter's name", "rd")
    if not url or parameter in parse_qs(url.partition("?")[2]):
        return url
    return f"{url}{'&' if '?' in url else '?'}{parameter}=$scheme://$http_host$escaped_request_uri"


def _snippet_headers(snippet: str) -> dict[str, str]:
    headers = {}
    for statement in filter(None, map(str.strip, snippet.split(";"))):
        if (match := _SET_HEADER.fullmatch(statement)) is None:
            raise ValueError("a list of proxy_set_header directives with supported variables")
        headers[match[1].lower()] = match[3]
    return headers
