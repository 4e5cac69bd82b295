"""Parses the nginx snippets in an Ingress's annotations, as far as they only set headers and limits."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

VARIABLE: Final = re.compile(r"\$(?:\{(\w+)\}|(\w*))")
_HEADER_OF_VARIABLE: Final = {
    "host": ":authority",
    "http_host": ":authority",
    "best_http_host": ":authority",
    "scheme": "x-forwarded-proto",
    "pass_access_scheme": "x-forwarded-proto",
    "request_uri": ":path",
    "request_method": ":method",
    "req_id": "x-request-id",
    "request_id": "x-request-id",
    "proxy_add_x_forwarded_for": "x-forwarded-for",
}
_HINT: Final = re.compile(
    r"proxy_http_version|expires|etag|charset|gzip\w*|\w+_timeout|\w*buffer\w*|chunked_transfer_encoding"
    r"|proxy_cache_bypass"
)
_TOKEN: Final = re.compile(
    r"""\s+|#[^\n]*|(?P<end>;)|"(?P<double>(?:\\.|[^"\\])*)"|'(?P<single>(?:\\.|[^'\\])*)'"""
    r"""|(?P<bare>(?!["'])(?:\$\{\w+\}|[^\s;{}\\])+)|(?P<other>.)""",
    re.DOTALL,
)
_NAME: Final = re.compile(r"(?!x-envoy-)[a-z0-9][a-z0-9_.-]{0,127}")
_OF_THE_CONNECTION: Final = ("connection", "upgrade", "keep-alive")
"""Snippets set them for WebSockets, which the gateway passes on anyway."""
_OF_THE_FRAMING: Final = ("content-length", "transfer-encoding", "te", "host")
_MAX_SNIPPET_CHARACTERS: Final = 16384
_MAX_VALUE_CHARACTERS: Final = 4096
_MAX_VARIABLES: Final = 16
_MAX_HEADERS: Final = 100


class Header(NamedTuple):
    """A header to set. Its value may have nginx's variables, and an empty one removes the header."""

    name: str
    value: str
    appends: bool = False


@dataclass(slots=True)
class Snippet:
    """What a snippet does. ``hints`` are the directives that only tune nginx, and have no effect here."""

    request_headers: list[Header] = field(default_factory=list)
    response_headers: list[Header] = field(default_factory=list)
    backend_host: str = ""
    max_body_size: str = ""
    hints: list[str] = field(default_factory=list)

    @property
    def has_effect(self) -> bool:
        return bool(self.request_headers or self.response_headers or self.backend_host or self.max_body_size)


def source_header(variable: str) -> str:
    """Return the request header that holds the value of one of nginx's variables, or "" if none does."""
    if variable not in _HEADER_OF_VARIABLE and re.fullmatch(r"http_[a-z0-9_]{1,128}", variable):
        return variable.removeprefix("http_").replace("_", "-")
    return _HEADER_OF_VARIABLE.get(variable, "")


def parse_snippet(text: str) -> Snippet:
    """Parse the directives for a location.

    Raises:
        ValueError: one cannot be applied. The message completes the words "is not".

    """
    snippet = Snippet()
    if len(text) > _MAX_SNIPPET_CHARACTERS:
        raise ValueError(f"supported with more than {_MAX_SNIPPET_CHARACTERS} characters")
    for words in _statements(text):
        _add_directive(snippet, words)
    headers = (*snippet.request_headers, *snippet.response_headers)
    if len(headers) > _MAX_HEADERS:
        raise ValueError(f"supported with more than {_MAX_HEADERS} headers")
    # Envoy would read the changed value, and nginx reads the client's.
    changed = {header.name for header in snippet.request_headers}
    if both := changed & {source_header(name) for header in headers for name in _variables(header.value)}:
        raise ValueError(f"supported, as it both changes and reads the header {min(both)}")
    return snippet


def _statements(text: str) -> Iterator[list[str]]:
    words: list[str] = []
    for token in _TOKEN.finditer(text):
        match token.lastgroup:
            case "other":
                raise ValueError(f"supported with {token[0]!r}")
            case "end":
                yield words
                words = []
            case str(group):
                words.append(re.sub(r"""\\(["'\\])""", r"\1", token[group]))
    if words:
        yield words


def _add_directive(snippet: Snippet, words: Sequence[str]) -> None:
    match words:
        case []:
            pass
        case ["proxy_set_header", name, value]:
            _set_request_header(snippet, name.lower(), value)
        case ["proxy_hide_header", name]:
            snippet.response_headers.insert(0, _header(name, ""))  # it hides the backend's, and not an added one
        case ["more_clear_headers", *names] if names:
            snippet.response_headers += (_header(name.removesuffix(":"), "") for name in names)
        case ["more_set_headers", *lines] if lines:
            snippet.response_headers += (_header(*line.partition(":")[::2]) for line in lines)
        case ["add_header", name, value, *flags] if flags == ["always"] or not (flags or _caches(name, value)):
            snippet.response_headers += [_header(name, value)._replace(appends=True)] if value.strip() else []
        case ["expires", "-1" | "epoch"]:
            snippet.response_headers.append(Header("cache-control", "no-cache"))
        case ["client_max_body_size", size] if re.fullmatch(r"(?i)[0-9]{1,10}[kmg]?", size):
            snippet.max_body_size = size
        case [directive, *_] if _HINT.fullmatch(directive):
            snippet.hints.append(directive)
        case _:
            raise ValueError(f"supported with the directive {' '.join(words)[:60]!r}")


def _caches(name: str, value: str) -> bool:
    """Whether a header would let a client keep an error. nginx adds it only to a success, and Envoy to any response."""
    return name.lower() in ("cache-control", "expires") and not re.search(r"no-store|no-cache|^(0|-1)$", value)


def _set_request_header(snippet: Snippet, name: str, value: str) -> None:
    whole = VARIABLE.fullmatch(value)
    source = source_header(whole[1] or whole[2]) if whole else ""
    if name in _OF_THE_CONNECTION or source == {"host": ":authority"}.get(name, name):
        return  # the header is passed on as it is
    if name == "host" and re.fullmatch(r"[A-Za-z0-9.-]{1,253}(:[0-9]{1,5})?", value):
        snippet.backend_host = value
    else:
        snippet.request_headers.append(_header(name, value))


def _header(name: str, value: str) -> Header:
    name, value = name.strip().lower(), re.sub(r"\s*\n\s*", " ", value.strip())
    if not _NAME.fullmatch(name) or name in (*_OF_THE_FRAMING, *_OF_THE_CONNECTION):
        raise ValueError(f"supported with the header {name[:60]!r}")
    variables = _variables(value)
    if unknown := [one for one in variables if one != "remote_addr" and not source_header(one)]:
        raise ValueError(f"supported with the variable ${unknown[0][:60]}")
    if len(value) > _MAX_VALUE_CHARACTERS or len(variables) > _MAX_VARIABLES or not re.fullmatch(r"[\t -~]*", value):
        raise ValueError(f"supported with this value of {name}")
    return Header(name, value)


def _variables(value: str) -> list[str]:
    return [braced or bare for braced, bare in VARIABLE.findall(value)]
