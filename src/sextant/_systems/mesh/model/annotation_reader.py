"""Reads an Ingress's annotations. One that is invalid or unsupported closes the Ingress, unless it is only a hint."""

import re
from collections.abc import Callable, Mapping
from typing import Final

from sextant._systems.mesh.model.snippets import parse_snippet

NGINX_PREFIX: Final = "nginx.ingress.kubernetes.io/"
_OTHER_PREFIXES: Final = (
    *("ingress.kubernetes.io/", "nginx.org/", "nginx.com/", "traefik.ingress.kubernetes.io/", "konghq.com/"),
    *("haproxy.org/", "haproxy.com/", "haproxy-ingress.github.io/", "k8s.apisix.apache.org/"),
)
"""Those of ingress-nginx's first releases, and of other controllers that run in the cluster."""
_GUARD: Final = re.compile(
    r"auth-(type|secret|url|tls-.*|method|response-headers|proxy-set-headers|snippet)|basic-auth-.*|jwt-.*"
    r"|(white|allow|deny|black|block)-?list(-source-range)?"
    r"|router\.(middlewares|tls\.options)|plugins|plugin-config-name|auth-uri|oauth"
)
"""Matches the names that restrict access, such as ``auth-url``, or that may, such as Traefik's middlewares."""
_DEFENCE: Final = re.compile(
    r"limit-(connections|rate|rp[sm]|req-rate)|(global-)?rate-limit(-requests)?|enable-modsecurity|waf"
    r"|enable-owasp-core-rules|app-protect-enable|ssl-passthrough|ssl-ciphers|proxy-ssl-(verify|secret|ciphers|protocols)"
)
"""Matches the names of other protections, which a value of ``_OFF`` does not ask for."""
_CHANGES_RESULTS: Final = re.compile(
    r"server-alias|from-to-www-redirect|default-backend|custom-(http-errors|headers)|use-port-in-redirects"
    r"|proxy-(cookie-(domain|path)|redirect-(from|to)|ssl-(name|server-name))|upstream-hash-by|mirror-(target|uri)"
    r"|fastcgi-.*"
)
"""Matches the other unsupported annotations of ingress-nginx that change what is served."""
_OFF: Final = ("", "false", "off", "0")
_HINT: Final = re.compile(r"canary.*|affinity-mode|proxy-\w+-timeout|auth-realm|cors-max-age")
"""Matches the supported annotations whose invalid values are ignored."""
_HOST_WIDE: Final = re.compile(r"auth-tls-.*|server-snippets?|router\.tls\.options|ssl-passthrough|ssl-ciphers")
URL_TEXT: Final = r"[\w.~:/@%+,;=&!*()\[\]-]"
TOKEN: Final = r"[\w!#$&'*+.^`|~-]+"  # noqa: S105 - HTTP's grammar
_MAX_CHARACTERS: Final = 2048


class AnnotationReader:
    """Reads annotations by name, and records those that are invalid or that nothing has read."""

    def __init__(self, annotations: Mapping[str, str]) -> None:
        self._annotations = annotations
        self._unread = {key for key in annotations if key.startswith((NGINX_PREFIX, *_OTHER_PREFIXES))}
        self.ignored: list[str] = []
        self.unenforced: list[str] = []
        self.closes_hosts = False

    def read[T](self, name: str, parse: Callable[[str], T], default: T) -> T:
        key = NGINX_PREFIX + name
        self._unread.discard(key)
        if not (text := str(self._annotations.get(key, "")).strip()) and not (
            key in self._annotations and _GUARD.fullmatch(name)
        ):
            return default
        try:
            return parse(text)
        except ValueError as error:
            problems = self.ignored if _HINT.fullmatch(name) else self.unenforced
            problems.append(f"{key}: {text[:80]!r} is not {error}")
            return default

    def has(self, name: str) -> bool:
        return bool(str(self._annotations.get(NGINX_PREFIX + name, "")).strip())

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
        pattern = rf"{TOKEN}([,\s]+{TOKEN})*,?"
        return " ".join(self.text(name, pattern, "a list of names", default).split())

    def report_unread(self) -> None:
        for key in sorted(self._unread):
            name = key.partition("/")[2]
            has_twin = not key.startswith(NGINX_PREFIX) and self.has(name) and "snippet" not in name
            if not has_twin and self._must_apply(key, str(self._annotations[key]).strip()):
                self.unenforced.append(f"{key} is not supported")
                self.closes_hosts |= bool(_HOST_WIDE.fullmatch(name))
            else:
                self.ignored.append(f"{key} is not supported")

    def _must_apply(self, key: str, text: str) -> bool:
        """Whether an unsupported annotation protects something, or is ingress-nginx's and changes a result."""
        name = key.partition("/")[2]
        if name.startswith("modsecurity-") and self._annotations.get(f"{NGINX_PREFIX}enable-modsecurity") == "false":
            return False
        if name.endswith(("-snippet", "-snippets")):
            try:
                return parse_snippet(text).has_effect
            except ValueError:
                return True
        if name in ("auth-method", "auth-response-headers", "auth-proxy-set-headers") and not self.has("auth-url"):
            return False
        if name.startswith("auth-tls-") and self._annotations.get(f"{NGINX_PREFIX}auth-tls-verify-client") == "off":
            return False
        if _DEFENCE.fullmatch(name) or (key.startswith(NGINX_PREFIX) and _CHANGES_RESULTS.fullmatch(name)):
            return text.lower() not in _OFF
        return bool(text and _GUARD.fullmatch(name))
