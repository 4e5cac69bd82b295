"""URLs built from parts, each escaped so that it cannot become another part. No I/O."""

from collections.abc import Iterable
from typing import Final
from urllib.parse import quote, urlencode

_HOST_SAFE: Final = "!$&'()*+,;=:[]"
_PATH_SAFE: Final = "/:@!$&'()*+,;=~"


def join_host_port(host: str, port: int | str) -> str:
    """Return ``HOST:PORT``, with an IPv6 address in brackets, as Go's ``net.JoinHostPort`` does."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def build_url(scheme: str, authority: str, path: str = "", query: Iterable[tuple[str, str]] = ()) -> str:
    """Return the URL of unescaped parts, as Go's ``url.URL.String`` does; ``authority`` is ``HOST[:PORT]``.

    Nothing in a part can add credentials, change the server or begin a query or fragment. A scheme or authority that
    tries to gives a URL that every client refuses.
    """
    server = "".join(quote(char, safe=_HOST_SAFE) if char.isascii() else char for char in authority)
    slash = "/" if path and not path.startswith("/") else ""
    encoded = urlencode(list(query))
    return f"{quote(scheme, safe='+')}://{server}{slash}{quote(path, safe=_PATH_SAFE)}{'?' if encoded else ''}{encoded}"
