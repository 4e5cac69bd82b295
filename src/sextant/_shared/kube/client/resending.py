"""When a request is sent again: client-go's rules for retries, and redirects within the API server.

client-go also follows a redirect to another host, and turns a write into a GET after a 301, 302 or 303. The first would
give the credentials away, and the second reports a write that never happened. Both are errors here.
"""

import re
from urllib.parse import urljoin, urlsplit

from sextant._shared.wire.http.messages import ClientResponse, TransportError
from sextant._shared.wire.http.pool import Origin

BROKEN_CONNECTION_SECONDS = 1.0
# /api/v1/namespaces/shop/pods/web:80/proxy/login
_PROXIED = re.compile(r"/api/v1/(nodes|namespaces/[^/]+/(pods|services))/[^/]+/proxy\b")


def is_success(status: int, path: str) -> bool:
    """Whether a response is the result. A proxied pod's redirect is one: it must not steer the client."""
    return status < 300 or (status < 400 and _PROXIED.match(path) is not None)


def is_broken_read(method: str, error: TransportError) -> bool:
    """Whether a GET lost its connection. An error without a cause is a limit of our own, which it would meet again."""
    return method == "GET" and error.sent and error.__cause__ is not None


def retry_delay(response: ClientResponse, path: str) -> float | None:
    """Return the seconds after which the server wants the request again. A proxied pod's 5xx has no say."""
    if response.status != 429 and (response.status < 500 or _PROXIED.match(path)):
        return None
    if b"ResourceVersionTooLarge" in response.body:  # as after a restore: only a new list helps
        return None
    text = response.headers.get("retry-after")
    return float(text) if text.isdecimal() else None


def redirect_target(server: str, method: str, target: str, response: ClientResponse) -> str:
    """Return where a redirect leads, relative to the URL ``server``. Raises ValueError if it may not be followed."""
    location = response.headers.get("location")
    followed = (301, 302, 303, 307, 308) if method in ("GET", "HEAD") else (307, 308)
    if not location or response.status not in followed:
        raise ValueError(f"it does not say where to repeat the {method}")
    home = Origin.parse(server or "http://localhost")
    url = urlsplit(urljoin(f"{home}{home.prefix}{target}", location))
    origin = Origin.parse(url.geturl())
    if str(origin) != str(home) or not url.path.startswith(f"{home.prefix}/"):
        raise ValueError(f"it leads to {origin}{url.path}, and credentials go only to the kubeconfig's server")
    return url.path.removeprefix(home.prefix) + (f"?{url.query}" if url.query else "")
