"""The annotations of ingress-nginx, parsed and checked.

Every value is validated here, so that none can make Envoy reject a route configuration that other Ingresses share.
"""

import re
from dataclasses import dataclass, replace
from ipaddress import ip_network
from typing import Final, NamedTuple

from sextant._systems.mesh.model.annotation_reader import NGINX_PREFIX, TOKEN, URL_TEXT, AnnotationReader
from sextant._systems.mesh.model.auth_annotations import ExternalAuth, read_external_auth
from sextant._systems.mesh.model.canary_annotations import CanaryRules, read_canary_rules
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import is_nginx_class
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.snippets import Header, Snippet, parse_snippet

PREFIX: Final = NGINX_PREFIX
URL_VARIABLE: Final = r"\$(request_uri|http_host|scheme)\b"
"""The nginx variables that a redirect's URL may contain."""
_CORS_METHODS: Final = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
_CORS_HEADERS: Final = (
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
)
_BURST_MULTIPLIER: Final = 5
_NO_CANARY: Final = CanaryRules()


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


class RateLimit(NamedTuple):
    """A client may send so many ``requests`` in so many ``seconds``, and ``burst`` more at once."""

    requests: int
    seconds: int
    burst: int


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
    """Why each annotation that is more than a hint cannot be applied. With any, the Ingress serves no request."""
    closes_hosts: bool = False
    """Whether one of those protects the whole host in ingress-nginx, and not only this Ingress's paths."""
    external_auth: ExternalAuth | None = None
    satisfies_any: bool = False
    """Whether one of an allowed address, a password and the consent of ``external_auth`` suffices."""
    canary: CanaryRules = _NO_CANARY
    is_nginx: bool = False
    has_nginx_defaults: bool = False
    request_headers: tuple[Header, ...] = ()
    response_headers: tuple[Header, ...] = ()
    backend_host: str = ""
    rate_limits: tuple[RateLimit, ...] = ()
    unlimited_ranges: tuple[str, ...] = ()

    @property
    def drops_underscores(self) -> bool:
        """Whether request headers with underscores are removed. CGI would take X_User for an X-User that is set."""
        return self.is_nginx or bool(self.request_headers)

    @property
    def is_restricted(self) -> bool:
        """Whether not everybody may use the Ingress."""
        return bool(
            self.basic_auth or self.external_auth or self.allowed_ranges or self.denied_ranges or self.unenforced
        )


@derived
def annotations_of(_world: World, ingress: Config) -> Annotations:
    reader = AnnotationReader(ingress.annotations)
    target = rf"(?:(?![()\[\]]){URL_TEXT}|\$[1-9])+"
    protocols = "HTTP|HTTPS|GRPC|GRPCS"
    unset: tuple[str, ...] = ()
    allowed, whitelisted = (reader.read(f"{name}-source-range", _ranges, unset) for name in ("allowlist", "whitelist"))
    has_defaults = is_nginx_class(ingress) and _world.settings.enable_ingress_nginx_defaults
    is_canary = bool(reader.flag("canary"))
    size = reader.text("proxy-body-size", r"(?i:\d{1,10}[bkmg]?)", "a size such as 8m", "1m" if has_defaults else "0")
    snippet = _snippet(reader)
    backend_host = reader.text("upstream-vhost", r"[A-Za-z0-9.-]{1,253}(:\d{1,5})?", "a host without variables")
    prefix = reader.text("x-forwarded-prefix", r"[\w.~/%-]+", "a path without variables")
    parsed = Annotations(
        use_regex=bool(reader.flag("use-regex")),
        rewrite_target=reader.text("rewrite-target", target, "a path or URL with $1 to $9, and without a query"),
        app_root=reader.text("app-root", rf"/(?:{URL_TEXT}|[?#])+", "a path below /"),
        redirect=_redirect(reader),
        ssl_redirect=reader.flag("ssl-redirect"),
        force_ssl_redirect=bool(reader.flag("force-ssl-redirect")),
        cors=_cors(reader),
        basic_auth=_basic_auth(reader, ingress),
        allowed_ranges=allowed or whitelisted,
        denied_ranges=reader.read("denylist-source-range", _ranges, unset),
        max_body_bytes=_bytes(snippet.max_body_size or size),
        connect_seconds=reader.seconds("proxy-connect-timeout", 5 if has_defaults else 0),
        read_seconds=reader.seconds("proxy-read-timeout", 60 if has_defaults else 0),
        send_seconds=reader.seconds("proxy-send-timeout"),
        backend_protocol=reader.text("backend-protocol", f"(?i:{protocols})", f"one of {protocols}").upper(),
        session_cookie=_session_cookie(reader),
        is_canary=is_canary,
        canary=read_canary_rules(reader) if is_canary else _NO_CANARY,
        external_auth=read_external_auth(reader),
        satisfies_any=reader.text("satisfy", "any|all", "any or all") == "any",
        is_nginx=is_nginx_class(ingress),
        has_nginx_defaults=has_defaults,
        request_headers=(*([Header("x-forwarded-prefix", prefix)] if prefix else ()), *snippet.request_headers),
        response_headers=tuple(snippet.response_headers),
        backend_host=snippet.backend_host or backend_host,
        rate_limits=_rate_limits(reader),
        unlimited_ranges=reader.read("limit-allowlist", _ranges, reader.read("limit-whitelist", _ranges, unset)),
    )
    reader.report_unread()
    return replace(
        parsed, ignored=tuple(reader.ignored), unenforced=tuple(reader.unenforced), closes_hosts=reader.closes_hosts
    )


def _snippet(reader: AnnotationReader) -> Snippet:
    snippet = reader.read("configuration-snippet", parse_snippet, Snippet())
    if snippet.hints:
        reader.ignored.append(f"{PREFIX}configuration-snippet: {', '.join(dict.fromkeys(snippet.hints))[:200]}")
    return snippet


def _rate_limits(reader: AnnotationReader) -> tuple[RateLimit, ...]:
    multiplier = int(reader.text("limit-burst-multiplier", r"\d{1,3}", "a number below 1000", "0")) or _BURST_MULTIPLIER
    periods = {"limit-rps": 1, "limit-rpm": 60}
    counts = {
        seconds: int(reader.text(name, r"\d{1,6}", "a number of requests", "0")) for name, seconds in periods.items()
    }
    return tuple(RateLimit(count, seconds, count * multiplier) for seconds, count in counts.items() if count)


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


def _redirect(reader: AnnotationReader) -> Redirect | None:
    pattern = rf"(?:https?://|\$scheme://|/)(?:{URL_TEXT}|[?#]|{URL_VARIABLE})*"
    redirects = [
        Redirect(
            reader.text(f"{kind}-redirect", pattern, "a URL with no variable but $request_uri, $http_host and $scheme"),
            int(reader.text(f"{kind}-redirect-code", f"30[0-{last}]", f"a status from 300 to 30{last}", default)),
        )
        for kind, default, last in (("temporal", "302", 7), ("permanent", "301", 8))
    ]
    return next((redirect for redirect in redirects if redirect.url), None)


def _cors(reader: AnnotationReader) -> Cors | None:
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


def _basic_auth(reader: AnnotationReader, ingress: Config) -> BasicAuth | None:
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


def _session_cookie(reader: AnnotationReader) -> SessionCookie | None:
    reader.text("affinity-mode", "persistent", "persistent, the only supported mode")
    name = reader.text("session-cookie-name", TOKEN, "a cookie's name", "INGRESSCOOKIE")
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
