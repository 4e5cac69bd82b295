"""Image references: ``[host[:port]/]path[:tag][@digest]`` and their normal form."""

import re
from dataclasses import dataclass, replace

from sextant._shared.images.errors import InvalidArgumentError

DEFAULT_HOST = "docker.io"
DEFAULT_TAG = "latest"
_COMPONENT = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_PATH = re.compile(rf"{_COMPONENT}(?:/{_COMPONENT})*\Z")
_HOST = re.compile(
    r"(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[0-9a-fA-F:]+\])"
    r"(?::[0-9]+)?\Z"
)
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,127}\Z")
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}\Z")


@dataclass(frozen=True, slots=True)
class Reference:
    """An image reference. If it has a digest, the tag is informational only."""

    host: str
    path: str
    tag: str = ""
    digest: str = ""

    @property
    def repository(self) -> str:
        return f"{self.host}/{self.path}"

    @property
    def target(self) -> str:
        """The reference to request from a registry: the digest if there is one, else the tag."""
        return self.digest or self.tag

    def __str__(self) -> str:
        text = self.repository
        if self.tag and not self.digest:
            text += f":{self.tag}"
        return f"{text}@{self.digest}" if self.digest else text

    def with_digest(self, digest: str) -> Reference:
        return replace(self, tag="", digest=digest)


def is_digest(text: str) -> bool:
    return _DIGEST.match(text) is not None


def is_tag(text: str) -> bool:
    return _TAG.match(text) is not None


def is_path(text: str) -> bool:
    """Whether ``text`` is a valid repository path, such as ``library/nginx``."""
    return len(text) <= 255 and _PATH.match(text) is not None


def parse_reference(text: str) -> Reference:
    """Parse an image reference as docker, crictl and the kubelet do.

    Without a tag or digest, ``:latest`` is implied.
    """
    rest, _, digest = text.partition("@")
    if "@" in text and not is_digest(digest):
        message = f"invalid image reference {text!r}: digest {digest!r} is not sha256:<64 hex digits>"
        raise InvalidArgumentError(message)
    head, slash, tail = rest.rpartition("/")
    name, colon, tag = tail.partition(":")
    if colon and not _TAG.match(tag):
        message = f"invalid image reference {text!r}: tag {tag!r} must match [A-Za-z0-9_][A-Za-z0-9._-]{{0,127}}"
        raise InvalidArgumentError(message)
    host, path = _split_host(f"{head}{slash}{name}")
    if not _PATH.match(path) or not _HOST.match(host) or len(host) + len(path) > 255:
        message = (
            f"invalid image reference {text!r}: the repository must be lower-case words joined by '/', '.', '_' or '-'"
        )
        raise InvalidArgumentError(message)
    return Reference(host, path, tag or ("" if digest else DEFAULT_TAG), digest)


def _split_host(name: str) -> tuple[str, str]:
    first, slash, rest = name.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        host, path = first, rest
    else:
        host, path = DEFAULT_HOST, name
    if host in ("docker.io", "index.docker.io"):
        host = DEFAULT_HOST
        if "/" not in path:
            path = f"library/{path}"
    return host, path
