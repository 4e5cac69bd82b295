"""Anonymous downloads from the addresses that a commit names, and the user's mirrors for them."""

import asyncio
import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlencode, urljoin, urlsplit

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.errors import ImageError
from sextant._shared.images.remote.auth import parse_challenges, read_all
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.wire.egress import EgressDeniedError, EgressPolicy, denial_reason, entry_for, parse_address
from sextant._shared.wire.http.messages import Headers, TransportError
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.tools import DEADLINE_SECONDS, UnavailableError

_MAX_REDIRECTS = 10
_MAX_REQUESTS = 8
_SILENCE_SECONDS = 30
_SCP_STYLE = re.compile(r"(?:[^/@:]+@)?([^/@:]+):(?!//|\d+/)/?(.*)")
_WEB_URL = re.compile(r"https?://([\w.-]+|\[[0-9a-f:.]+\])(:\d{1,5})?([/?][!-~]*)?", re.ASCII | re.IGNORECASE)


def location(url: str) -> str:
    """Return the host and the path of a URL or of Git's ``user@host:path``, without login and query."""
    scp = _SCP_STYLE.fullmatch(url.strip())
    rest = f"{scp[1]}/{scp[2]}" if scp else url.strip().split("://", 1)[-1]
    authority, _, path = rest.partition("?")[0].partition("/")
    host = authority.rpartition("@")[2]
    if url.startswith("ssh://"):
        host = re.sub(r":\d+$", "", host)
    return f"{host}/{path}".rstrip("/")


def url_key(url: str) -> str:
    """Return what all spellings of a repository's address have in common."""
    return location(url).lower().removesuffix(".git")


def verify(data: bytes, checksum: str, name: str) -> bytes:
    if hashlib.sha256(data).hexdigest() != checksum.removeprefix("sha256:"):
        raise UnavailableError(f"{name} does not match its digest")
    return data


class FetchError(UnavailableError):
    """A URL cannot be fetched. ``status`` is that of the server's reply, or 0 without one."""

    def __init__(self, url: str, reason: str, status: int) -> None:
        super().__init__(f"cannot fetch {location(url)}: {reason}; name a copy with --source")
        self.reason = reason
        self.status = status


@dataclass(frozen=True, slots=True)
class Reply:
    """A whole response."""

    status: int
    headers: Headers
    body: bytes


class Downloads:
    """Fetches URLs without credentials. Loopback, link-local and metadata addresses are reached only as mirrors.

    ``mirrors`` maps a URL, and all below it, to a local path or another URL. If ``offline``, only they are used.
    """

    def __init__(self, mirrors: Mapping[str, str | Path], *, offline: bool = False) -> None:
        self._mirrors = {url_key(url): _mirror(str(target)) for url, target in mirrors.items()}
        self._trusted = {entry_for(target) for target in self._mirrors.values() if isinstance(target, str)}
        self._is_offline = offline
        self._requests = asyncio.Semaphore(_MAX_REQUESTS)
        self._tokens: dict[str, str] = {}
        self.egress = EgressPolicy().trusting(*self._trusted)
        self._http = RegistryHttp(RegistryHost("invalid"), SystemClock(), silence=_SILENCE_SECONDS, egress=self.egress)

    async def close(self) -> None:
        await self._http.close()

    def mirror_of(self, url: str) -> Path | str | None:
        prefixes = [prefix for prefix in self._mirrors if f"{url_key(url)}/".startswith(f"{prefix}/")]
        if not prefixes:
            return None
        prefix = max(prefixes, key=len)
        mirror = self._mirrors[prefix]
        rest = location(url)[len(prefix) :].partition("/")[2]
        if not rest:
            return mirror
        files.relative_name(unquote(rest))
        if isinstance(mirror, str):
            return f"{mirror}/{rest}"
        path = files.inside(mirror, mirror, rest)
        return path if path.exists() else files.inside(mirror, mirror, rest.removesuffix(".git"))

    def check(self, url: str) -> None:
        """Refuse a URL that must not be requested. The addresses of a host name are checked when it is dialled."""
        match = _WEB_URL.fullmatch(url)
        if not match or not entry_for(url):
            raise unreachable(url, "only HTTP and HTTPS without a login are used")
        if entry_for(url) in self._trusted:
            return
        address = parse_address(match[1])
        if address is not None and (reason := denial_reason(address)):
            raise unreachable(url, f"it is {reason}")
        if self._is_offline:
            raise unreachable(url, "the plan is offline")

    async def file(self, url: str) -> bytes:
        """Return the content of a URL, or of its mirror."""
        mirror = self.mirror_of(url)
        if not isinstance(mirror, Path):
            return (await self.get(mirror or url)).body
        if not mirror.is_file():
            raise UnavailableError(f"{location(url)} is not in its --source folder")
        return files.read(mirror.parent, mirror)

    async def get(self, url: str, accept: str = "*/*", repository: str = "") -> Reply:
        """Request a URL. For an OCI ``repository``, get the anonymous token that its registry asks for."""
        try:
            async with self._requests, asyncio.timeout(DEADLINE_SECONDS):
                reply = await self._follow(url, accept, self._tokens.get(repository, ""))
                if reply.status == 401 and repository:
                    self._tokens[repository] = await self._anonymous_token(reply)
                    reply = await self._follow(url, accept, self._tokens[repository])
        except TimeoutError:
            raise unreachable(url, f"it takes more than {DEADLINE_SECONDS} seconds") from None
        except (TransportError, ImageError, RenderError, ValueError) as error:
            raise unreachable(url, cause_of(error.__cause__ or error)) from error
        if reply.status in (401, 403):
            raise unreachable(url, "it needs credentials, and none are sent")
        if reply.status != 200:
            raise unreachable(url, f"HTTP status {reply.status}", reply.status)
        return reply

    async def _anonymous_token(self, refusal: Reply) -> str:
        for challenge in parse_challenges([refusal.headers.get("www-authenticate") or ""]):
            if challenge.scheme == "bearer" and (realm := challenge.parameters.get("realm")):
                query = {name: value for name, value in challenge.parameters.items() if name in ("service", "scope")}
                reply = await self._follow(f"{realm}{'&' if '?' in realm else '?'}{urlencode(query)}", "*/*", "")
                granted = files.mapping(reply.body, "the token") if reply.status == 200 else {}
                return str(granted.get("token") or granted.get("access_token") or "")
        return ""

    async def _follow(self, url: str, accept: str, token: str) -> Reply:
        origin = urlsplit(url)[:2]
        for _ in range(_MAX_REDIRECTS):
            self.check(url)
            headers = [("user-agent", "sextant"), ("accept", accept)]
            if token and urlsplit(url)[:2] == origin:
                headers.append(("authorization", f"Bearer {token}"))
            reply = await self._http.send("GET", url, headers)
            try:
                target = reply.headers.get("location")
                if reply.status // 100 != 3 or not target:
                    return Reply(reply.status, reply.headers, await read_all(reply, files.MAX_BYTES))
            finally:
                await reply.close()
            url = urljoin(url, target)
        raise unreachable(url, "too many redirects")


def unreachable(url: str, reason: str, status: int = 0) -> FetchError:
    return FetchError(url, reason, status)


def cause_of(error: BaseException) -> str:
    if isinstance(error, EgressDeniedError):
        return "it leads to a loopback, link-local or metadata address"
    return getattr(error, "strerror", None) or str(error) or "no answer"


def _mirror(target: str) -> Path | str:
    if "://" not in target:
        if not Path(target).exists():
            raise PlanError(f"--source: {target} does not exist")
        return Path(target).resolve()
    url = re.sub(r"^oci://", "https://", target).rstrip("/")
    if not _WEB_URL.fullmatch(url):
        raise PlanError(f"--source: the mirror {location(target)} must be an http, https or oci URL without a login")
    return url
