"""URL construction from components, each escaped so that it cannot inject another component. No I/O."""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final
from urllib.parse import quote, urlencode

_HOST_SAFE: Final = "!$&'()*+,;=:[]"
_PATH_SAFE: Final = "/:@!$&'()*+,;=~"


def join_host_port(host: str, port: int | str) -> str:
    """Return ``HOST:PORT``, with an IPv6 address in brackets, as Go's ``net.JoinHostPort`` does."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def build_url(scheme: str, authority: str, path: str = "", query: Iterable[tuple[str, str]] = ()) -> str:
    """Build a URL from unescaped components, as Go's ``url.URL.String`` does. ``authority`` is ``HOST[:PORT]``.

    No component can inject credentials, another host, a query or a fragment. A scheme or authority that attempts it
    produces a URL that every client rejects.
    """
    server = "".join(quote(char, safe=_HOST_SAFE) if char.isascii() else char for char in authority)
    slash = "/" if path and not path.startswith("/") else ""
    encoded = urlencode(list(query))
    return f"{quote(scheme, safe='+')}://{server}{slash}{quote(path, safe=_PATH_SAFE)}{'?' if encoded else ''}{encoded}"


def is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
