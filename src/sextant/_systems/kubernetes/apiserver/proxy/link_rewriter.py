"""Rewrites links in proxied HTML pages, so that links to the backend go through the proxy path.

It makes one pass with bounded work per tag, and leaves unparsable pages unchanged. Upstream counterpart:
apimachinery/pkg/util/proxy.Transport.
"""

import re
import zlib
from urllib.parse import SplitResult, urlsplit

MAX_PAGE_BYTES = 4 * 1024 * 1024
_GZIP = 31  # zlib's number for its framing
# The attributes that hold URLs, by tag.
_LINKS: dict[str, frozenset[str]] = {
    tag: frozenset(names.split())
    for tag, names in {
        "a": "href",
        "applet": "codebase",
        "area": "href",
        "audio": "src",
        "base": "href",
        "blockquote": "cite",
        "body": "background",
        "button": "formaction",
        "command": "icon",
        "del": "cite",
        "embed": "src",
        "form": "action",
        "frame": "longdesc src",
        "head": "profile",
        "html": "manifest",
        "iframe": "longdesc src",
        "img": "longdesc src usemap",
        "input": "src usemap formaction",
        "ins": "cite",
        "link": "href",
        "object": "classid codebase data usemap",
        "q": "cite",
        "script": "src",
        "source": "src",
        "video": "poster src",
    }.items()
}
_TAG = re.compile(r"""<([A-Za-z][A-Za-z0-9]{0,15})((?:[^>"']|"[^"]{0,4096}"|'[^']{0,4096}'){0,4096}+)>""")
_ATTRIBUTE = re.compile(r"""(\s)([A-Za-z-]{1,32})(\s*=\s*)("[^"]*"|'[^']*'|[^\s"'>]+)""")


class LinkRewriter:
    """Rewrites the links in a proxied backend's responses, so that they go through the API server's proxy path.

    ``prefix`` is that path. Links with a host are rewritten only if it is in ``hosts``: the backend's address and the
    host that the client requested.
    """

    def __init__(self, prefix: str, hosts: frozenset[str]) -> None:
        self._prefix = prefix.rstrip("/")
        self._hosts = hosts

    def rewritten(self, link: str) -> str:
        """Return the link rewritten to go through the proxy."""
        try:
            parts = urlsplit(link)
        except ValueError:
            return link
        if (parts.netloc and parts.netloc not in self._hosts) or not parts.path.startswith("/"):
            return link
        path = parts.path if parts.path.startswith(f"{self._prefix}/") else self._prefix + parts.path
        return SplitResult("", "", path, parts.query, parts.fragment).geturl()

    def page(self, body: bytes) -> bytes:
        """An HTML page with its links rewritten."""
        text = body.decode("utf-8", "surrogateescape")
        pieces: list[str] = []
        done = position = 0
        while (position := text.find("<", position)) >= 0:
            if text.startswith("<!--", position):
                position = _behind(text, "-->", position)
                continue
            tag = _TAG.match(text, position)
            if tag is None:
                position += 1
                continue
            pieces += [text[done : tag.start(2)], self._attributes(tag[1].lower(), tag[2])]
            done = position = tag.end(2)
            if tag[1].lower() == "script":
                position = _behind(text, "</script", position)
        pieces.append(text[done:])
        return "".join(pieces).encode("utf-8", "surrogateescape")

    def _attributes(self, tag: str, text: str) -> str:
        names = _LINKS.get(tag)
        if names is None:
            return text

        def replace(found: re.Match[str]) -> str:
            if found[2].lower() not in names:
                return found[0]
            quote = found[4][0] if found[4][0] in "\"'" else ""
            link = found[4][1:-1] if quote else found[4]
            return f"{found[1]}{found[2]}{found[3]}{quote}{self.rewritten(link)}{quote}"

        return _ATTRIBUTE.sub(replace, text)


def unzipped(body: bytes) -> bytes | None:
    """Decompress a page. Returns None if the data is invalid or too large."""
    try:
        unpacked = zlib.decompressobj(_GZIP)
        text = unpacked.decompress(body, MAX_PAGE_BYTES)
    except zlib.error:
        return None
    return text if unpacked.eof else None


def _behind(text: str, end: str, position: int) -> int:
    found = text.find(end, position)
    return len(text) if found < 0 else found + len(end)
