"""The annotations of ingress-nginx, parsed and checked.

Every value is validated here, so that none can make Envoy reject a route configuration that other Ingresses share.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from ipaddress import ip_network
from typing import Final, NamedTuple, TypeVar

from sextant.mesh.model.config import Config
from sextant.mesh.model.graph import derived
from sextant.mesh.model.push_context import World

T = TypeVar("T")
PREFIX: Final = "nginx.ingress.kubernetes.io/"
URL_VARIABLE: Final = r"\$(request_uri|http_host|scheme)\b"
"""The nginx variables that a redirect's URL may contain."""
_OTHER_PREFIXES: Final = ("ingress.kubernetes.io/", "nginx.org/", "nginx.com/")
"""Those of ingress-nginx's first releases, and of F5's controller."""
_GUARD: Final = re.compile(r"auth-(type|secret|url|tls-.*)|(white|allow|deny)list-source-range|basic-auth-.*|jwt-.*")
_HOST_WIDE: Final = re.compile(r"auth-tls-.*|server-snippets?")
_HARMLESS_DIRECTIVE: Final = re.compile(
    r"add_header|more_set_headers|more_clear_headers|proxy_hide_header|proxy_set_header|proxy_http_version|expires|etag"
    r"|charset|gzip\w*|\w+_timeout|\w*buffer\w*|client_max_body_size|chunked_transfer_encoding|proxy_cache_bypass"
)
_QUOTED_OR_COMMENT: Final = re.compile(r"""(?<![^\s;{}])(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|#[^\n]*)""", re.DOTALL)
_URL_TEXT: Final = r"[\w.~:/@%+,;=&!*()\[\]-]"
_TOKEN: Final = r"[\w!#$&'*+.^`|~-]+"  # noqa: S105 - HTTP's grammar
_CORS_METHODS: Final = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
_CORS_HEADERS: Final = (
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
)
_MAX_CHARACTERS: Final = 2048


class Redirect(NamedTuple):
    url: str
    status: int


class Cors(NamedTuple):
    """A CORS policy: the allowed origins, and the other ``Access-Control-`` response headers."""

    origins: tuple[str, ...]
    headers: tuple[tuple[str, str], ...]


class BasicAuth(NamedTuple):
    """``is_map`` says that the Secret has a key for each user, and not an htpasswd file."""

    secret: str
    is_map: bool
    realm: str


class SessionCookie(NamedTuple):
    name: str
    path: str
    seconds: int
    attributes: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Annotations:
    """What an Ingress's annotations ask for. Zero, None and empty values mean that they do not."""

    use_regex: bool
    rewrite_target: str
    app_root: str
    redirect: Redirect | None
    ssl_redirect: bool | None
    force_ssl_redirect: bool
    cors: Cors | None
    basic_auth: BasicAuth | None
    allowed_ranges: tuple[str, ...]
    denied_ranges: tuple[str, ...]
    max_body_bytes: int
    connect_seconds: int
    read_seconds: int
    send_seconds: int
    backend_protocol: str
    session_cookie: SessionCookie | None
    is_canary: bool
    ignored: tuple[str, ...] = ()
    """Why each annotation without effect has none."""
    unenforced: tuple[str, ...] = ()
    """Why each annotation that restricts access cannot be enforced. With any, the Ingress serves no request."""
    closes_hosts: bool = False
    """Whether one of those protects the whole host in ingress-nginx, and not only this Ingress's paths."""

    @property
    def is_restricted(self) -> bool:
        """Whether not everybody may use the Ingress."""
        return bool(self.basic_auth or self.allowed_ranges or self.denied_ranges or self.unenforced)


class _Reader:
    """Reads annotations by name, and records those that are invalid or that nothing has read."""

    def __init__(self, annotations: Mapping[str, str]) -> None:
        self._annotations = annotations
        self._unread = {key for key in annotations if key.startswith((PREFIX, *_OTHER_PREFIXES))}
        self.ignored: list[str] = []
        self.unenforced: list[str] = []
        self.closes_hosts = False

    def read(self, name: str, parse: Callable[[str], T], default: T) -> T:
        key = PREFIX + name
        self._unread.discard(key)
        if not (text := str(self._annotations.get(key, "")).strip()) and not (
            key in self._annotations and _GUARD.fullmatch(name)
        ):
            return default
        try:
            return parse(text)
        except ValueError as error:
            problems = self.unenforced if _GUARD.fullmatch(name) else self.ignored
            problems.append(f"{key}: {text[:80]!r} is not {error}")
            return default

    def text(self, name: str, pattern: str, expected: str, default: str = "") -> str:
        def checked(text: str) -> str:
            if len(text) > _MAX_CHARACTERS or not re.fullmatch(pattern, text, re.ASCII):
                raise ValueError(expected)
            return text

        return self.read(name, checked, default)

    def flag(self, name: str) -> bool | None:
        text = self.text(name, r"(?i:true|false|[tf01])", "true or false")
        return text[0] in "tT1" if text else None

    def seconds(self, name: str, default: int = 0) -> int:
        return int(self.text(name, r"\d{1,9}s?", "a number of seconds", str(default)).removesuffix("s"))

    def names(self, name: str, default: str = "") -> str:
        """Read a list of methods or header names, which may span lines."""
        pattern = rf"{_TOKEN}([,\s]+{_TOKEN})*,?"
        return " ".join(self.text(name, pattern, "a list of names", default).split())

    def report_unread(self) -> None:
        for key in sorted(self._unread):
            name = key.partition("/")[2]
            has_twin = not key.startswith(PREFIX) and PREFIX + name in self._annotations
            if not has_twin and self._restricts_access(name, str(self._annotations[key]).strip()):
                self.unenforced.append(f"{key} is not supported")
                self.closes_hosts |= bool(_HOST_WIDE.fullmatch(name))
            else:
                self.ignored.append(f"{key} is not supported")

    def _restricts_access(self, name: str, text: str) -> bool:
        if name.endswith(("-snippet", "-snippets")):
            statements = re.split(r"[;{}]", _QUOTED_OR_COMMENT.sub(lambda match: "?" * (match[0][0] != "#"), text))
            return not all(_HARMLESS_DIRECTIVE.fullmatch(words[0]) for words in map(str.split, statements) if words)
        if name.startswith("auth-tls-") and self._annotations.get(f"{PREFIX}auth-tls-verify-client") == "off":
            return False
        return bool(text and _GUARD.fullmatch(name)) or (name, text) == ("proxy-ssl-verify", "on")


@derived
def annotations_of(_world: World, ingress: Config) -> Annotations:
    reader = _Reader(ingress.annotations)
    target = rf"(?:(?![()\[\]]){_URL_TEXT}|\$[1-9])+"
    protocols = "HTTP|HTTPS|GRPC|GRPCS"
    unset: tuple[str, ...] = ()
    allowed, whitelisted = (reader.read(f"{name}-source-range", _ranges, unset) for name in ("allowlist", "whitelist"))
    parsed = Annotations(
        use_regex=bool(reader.flag("use-regex")),
        rewrite_target=reader.text("rewrite-target", target, "a path or URL with $1 to $9, and without a query"),
        app_root=reader.text("app-root", rf"/(?:{_URL_TEXT}|[?#])+", "a path below /"),
        redirect=_redirect(reader),
        ssl_redirect=reader.flag("ssl-redirect"),
        force_ssl_redirect=bool(reader.flag("force-ssl-redirect")),
        cors=_cors(reader),
        basic_auth=_basic_auth(reader, ingress),
        allowed_ranges=allowed or whitelisted,
        denied_ranges=reader.read("denylist-source-range", _ranges, unset),
        max_body_bytes=_bytes(reader.text("proxy-body-size", r"(?i:\d{1,10}[bkmg]?)", "a size such as 8m", "0")),
        connect_seconds=reader.seconds("proxy-connect-timeout"),
        read_seconds=reader.seconds("proxy-read-timeout"),
        send_seconds=reader.seconds("proxy-send-timeout"),
        backend_protocol=reader.text("backend-protocol", f"(?i:{protocols})", f"one of {protocols}").upper(),
        session_cookie=_session_cookie(reader),
        is_canary=bool(reader.flag("canary")),
    )
    reader.report_unread()
    return replace(
        parsed, ignored=tuple(reader.ignored), unenforced=tuple(reader.unenforced), closes_hosts=reader.closes_hosts
    )


def _bytes(size: str) -> int:
    digits = size.rstrip("bkmgBKMG")
    return int(digits) << 10 * "bkmg".index(size[len(digits) :].lower() or "b")


def _ranges(text: str) -> tuple[str, ...]:
    try:
        networks = [ip_network(part.strip(), strict=False) for part in text.removesuffix(",").split(",")]
    except ValueError:
        networks = []
    if not networks or "%" in text:  # Python accepts an IPv6 zone, and Envoy does not
        raise ValueError("a list of addresses and CIDRs")
    return tuple(map(str, networks))


def _redirect(reader: _Reader) -> Redirect | None:
    pattern = rf"(?:https?://|\$scheme://|/)(?:{_URL_TEXT}|[?#]|{URL_VARIABLE})*"
    redirects = [
        Redirect(
            reader.text(f"{kind}-redirect", pattern, "a URL with no variable but $request_uri, $http_host and $scheme"),
            int(reader.text(f"{kind}-redirect-code", f"30[0-{last}]", f"a status from 300 to 30{last}", default)),
        )
        for kind, default, last in (("temporal", "302", 7), ("permanent", "301", 8))
    ]
    return next((redirect for redirect in redirects if redirect.url), None)


def _cors(reader: _Reader) -> Cors | None:
    origins = []
    for origin in filter(None, map(str.strip, reader.read("cors-allow-origin", str, "*").split(","))):
        if re.fullmatch(r"[a-z]{1,32}://(\*\.)?[A-Za-z0-9.-]{0,253}(:[0-9]{1,5})?|\*|null", origin):
            origins.append(origin)
        else:
            reader.ignored.append(f"{PREFIX}cors-allow-origin: {origin[:80]!r} is not SCHEME://HOST[:PORT]")
    headers = {
        "allow-credentials": "" if reader.flag("cors-allow-credentials") is False else "true",
        "allow-methods": reader.names("cors-allow-methods", _CORS_METHODS),
        "allow-headers": reader.names("cors-allow-headers", _CORS_HEADERS),
        "expose-headers": reader.names("cors-expose-headers"),
        "max-age": reader.text("cors-max-age", r"-?\d{1,9}s?", "a number of seconds", "1728000").removesuffix("s"),
    }
    named = tuple((f"access-control-{name}", value) for name, value in headers.items() if value)
    return Cors(tuple(origins), named) if reader.flag("enable-cors") and origins else None


def _basic_auth(reader: _Reader, ingress: Config) -> BasicAuth | None:
    own = rf"({re.escape(ingress.namespace)}/)?[a-z0-9.-]+"
    kind = reader.text("auth-type", "basic", "basic, the only supported type")
    secret = reader.text("auth-secret", own, "the name of a Secret in this namespace")
    form = reader.text("auth-secret-type", "auth-file|auth-map", "auth-file or auth-map")
    realm = reader.text("auth-realm", r"[^\x00-\x1f\x7f]*", "one line of text")
    if kind and secret:
        return BasicAuth(secret.rpartition("/")[2], form == "auth-map", realm)
    if (kind or secret) and not reader.unenforced:
        reader.unenforced.append(f"{PREFIX}auth-type and auth-secret need each other")
    return None


def _session_cookie(reader: _Reader) -> SessionCookie | None:
    reader.text("affinity-mode", "persistent", "persistent, the only supported mode")
    name = reader.text("session-cookie-name", _TOKEN, "a cookie's name", "INGRESSCOOKIE")
    path = reader.text("session-cookie-path", r"/[\w.~/%-]*", "a path")
    seconds = reader.seconds("session-cookie-max-age", reader.seconds("session-cookie-expires"))
    values = {
        "Domain": reader.text("session-cookie-domain", r"[A-Za-z0-9.-]+", "a domain"),
        "SameSite": reader.text("session-cookie-samesite", "(?i:None|Lax|Strict)", "None, Lax or Strict"),
    }
    attributes = [(key, value) for key, value in values.items() if value]
    if reader.flag("session-cookie-secure"):
        attributes.append(("Secure", ""))
    is_enabled = reader.text("affinity", "cookie", "cookie")
    return SessionCookie(name, path, seconds, tuple(attributes)) if is_enabled else None
