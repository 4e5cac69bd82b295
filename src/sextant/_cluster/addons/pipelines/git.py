"""Reads a remote Git repository for an API object, with the ``git`` program and under the egress policy.

``git`` connects only to an address that the policy has checked. Redirects are therefore followed here, not by git.
It reads none of the host's configuration or credentials. Its time, memory and files are limited.
"""

import asyncio
import os
import re
import string
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import SplitResult, quote, urljoin, urlsplit

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.programs import find_program, run_program
from sextant._shared.wire.dialer import connect
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.trust import certificates_in, pem_bundle, system_roots
from sextant._shared.wire.urls import join_host_port

TIMEOUT_SECONDS = 60.0
MAX_MEMORY_BYTES = MAX_DOWNLOAD_BYTES = 256 << 20
MAX_REDIRECTS = 3
_DISCOVERY = "/info/refs?service=git-upload-pack"
_REDIRECTED = re.compile(r"The requested URL returned error: 30[12378]\b")
_SMALL = ClientLimits(response_bytes=64 << 10)
_ERRORS = "errors.txt"
_LIMITED = f'ulimit -c 0 && ulimit -d "$1" && ulimit -f "$2" && shift 2 && exec "$@" 2>"$GIT_DIR/{_ERRORS}"'
"""Runs a command with limits in KiB of memory and blocks of a file. A server can write to git's standard error."""
_PORTS = {"https": 443, "http": 80, "git": 9418}
_HOST = r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*|\[[0-9A-Fa-f:.]+\]"
_URL = re.compile(rf"(https?|git)://({_HOST})(:[0-9]{{1,5}})?/[^\s?#\0]*")
_REVISION = re.compile(r"\w[^\s:*?\[\\^~\0]*")
_PINS_ADDRESSES = (2, 37)
"""The first version of git that has ``http.curloptResolve``."""


class GitError(SextantError):
    """A repository cannot be read. The message has the cause."""


def parse_url(url: str) -> SplitResult:
    """Split a repository's URL. Only plain forms are accepted, which git cannot read differently."""
    if not _URL.fullmatch(url) or int(_URL.sub(r"\4", url)[1:] or 0) > 65535:
        shown = re.sub(r"//[^/]*@", "//", url)
        raise GitError(f"{shown!r:.200} is not https://, http:// or git://HOST[:PORT]/PATH without a login")
    return urlsplit(url)


@dataclass(frozen=True, slots=True)
class GitRemote:
    """A remote repository. ``login`` is ``USER:PASSWORD`` for HTTP, or empty."""

    url: str
    egress: EgressPolicy
    login: str = ""

    async def references(self) -> dict[str, str]:
        """Return the commit of each branch and tag, by its full name."""
        listing = await self._following_redirects(GitRemote._list)
        pairs = (line.partition("\t") for line in listing.decode(errors="replace").split("\n") if line)
        return {name.removesuffix("^{}"): commit for commit, _, name in pairs}  # a peeled tag follows its object

    async def read(self, revision: str, path: str, max_bytes: int) -> tuple[bytes, str]:
        """Return the file ``path`` at a branch, a tag or a commit, and the id of that commit."""
        if not _REVISION.fullmatch(revision) or "\0" in path:
            raise GitError(f"{revision!r:.200} is not a branch, a tag or a commit, or {path!r:.200} is not a path")
        return await self._following_redirects(partial(GitRemote._read, revision=revision, path=path, limit=max_bytes))

    async def _following_redirects[T](self, operation: Callable[[GitRemote], Awaitable[T]]) -> T:
        remote = self
        for _ in range(MAX_REDIRECTS + 1):
            try:
                return await operation(remote)
            except GitError as problem:
                if not _REDIRECTED.search(str(problem)):
                    raise
            remote = await GitRemote._redirected(remote)
        raise GitError(f"{self.url}: more than {MAX_REDIRECTS} redirects")

    async def _redirected(self) -> GitRemote:
        """Return the repository that this one redirects to, which git does not tell. The login stays on its server."""
        own, origin = parse_url(self.url), Origin.parse(self.url)
        target = quote(own.path.rstrip("/"), string.punctuation) + _DISCOVERY
        headers = [("user-agent", "git/2 (sextant)")]  # some hosts serve only git at these paths
        headers += [("authorization", basic_header(*self.login.split(":", 1)))] if self.login else []
        try:
            client = HttpClient(str(origin), limits=_SMALL, proxy=proxy_for(origin, os.environ), egress=self.egress)
            try:
                reply = await client.request("GET", target, headers=headers, timeout_seconds=TIMEOUT_SECONDS)
            finally:
                await client.close()
            location = urljoin(f"{origin}{target}", reply.headers.get("location") or "/")
        except (TransportError, OSError, ValueError) as problem:
            raise GitError(f"{self.url}: its redirect cannot be read: {one_sentence(problem)}") from problem
        url = location.removesuffix(_DISCOVERY)
        if url == location or "?" in url or not url.startswith(("https://", f"{own.scheme}://")):
            shown = location.partition("?")[0]
            raise GitError(f"{self.url} redirects to {shown!r:.200}, which is not a repository, or is less secure")
        is_same_server = parse_url(url).netloc.lower() == own.netloc.lower() or str(Origin.parse(url)) == str(origin)
        return GitRemote(url, self.egress, self.login if is_same_server else "")

    async def _list(self) -> bytes:
        async with self._session() as (url, git):
            return await git("ls-remote", "--heads", "--tags", "--", url)

    async def _read(self, revision: str, path: str, limit: int) -> tuple[bytes, str]:
        async with self._session() as (url, git):
            await git("init", "--quiet", "--bare", "--template=")
            await git("remote", "add", "--", "origin", url)
            await git("fetch", "--quiet", "--no-tags", "--depth=1", "--filter=blob:none", "--", "origin", revision)
            commit = (await git("rev-parse", "FETCH_HEAD^{commit}")).decode().strip()
            blob = f"{commit}:{path.removeprefix('./').lstrip('/')}"
            if int(await git("cat-file", "-s", blob)) > limit:
                raise GitError(f"{path} is larger than {limit} bytes")
            return await git("cat-file", "blob", blob), commit

    @asynccontextmanager
    async def _session(self) -> AsyncIterator[tuple[str, Callable[..., Awaitable[bytes]]]]:
        """Yield the URL to give to git, and a function that runs git in a temporary directory."""
        url, environment = await self._connection()
        with tempfile.TemporaryDirectory(prefix="git-") as directory:
            if url.startswith("https://"):
                environment |= await asyncio.to_thread(_share_roots, Path(directory, "roots.pem"))
            yield url, partial(self._git, directory, environment)

    async def _connection(self) -> tuple[str, dict[str, str]]:
        """Check the repository's address, and return the URL and the environment that hold git to it."""
        parts, url = parse_url(self.url), self.url
        host, port = parts.hostname or "", parts.port or _PORTS[parts.scheme]
        proxy = "" if parts.scheme == "git" else proxy_for(Origin.parse(url), os.environ)
        settings = {"http.followRedirects": "false", "http.proxy": proxy, "gc.auto": "0", "maintenance.auto": "false"}
        settings |= {"http.lowSpeedLimit": "1", "http.lowSpeedTime": "30"}
        settings |= {"fetch.unpackLimit": "1", "pack.threads": "1"}  # one file, and one thread's stack
        if self.login:
            settings["http.extraHeader"] = f"Authorization: {basic_header(*self.login.split(':', 1))}"
        try:
            if proxy:
                await self.egress.check_proxied(host, port)
            else:
                permitted = await self.egress.resolve(host, port)
                addresses = [f"[{one}]" if ":" in one else one for one in permitted]
                if parts.scheme == "git":
                    url = f"git://{join_host_port(await _reachable(permitted, port), port)}{parts.path}"
                elif ":" not in host:
                    await _require_pinning()
                    settings["http.curloptResolve"] = f"{join_host_port(host, port)}:{','.join(addresses)}"
        except (OSError, UnicodeError) as problem:
            raise GitError(f"{self.url}: {one_sentence(problem)}") from problem
        environment = {"GIT_CONFIG_COUNT": str(len(settings)), "GIT_ALLOW_PROTOCOL": parts.scheme}
        for number, (key, value) in enumerate(settings.items()):
            environment |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
        return url, environment

    async def _git(self, directory: str, environment: dict[str, str], *arguments: str) -> bytes:
        isolated = {"HOME": directory, "XDG_CONFIG_HOME": directory, "GIT_DIR": directory, "LC_ALL": "C"}
        isolated |= {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
        isolated |= {"GIT_TERMINAL_PROMPT": "0", "GIT_ASKPASS": "", "SSH_ASKPASS": "", "NO_PROXY": "", "no_proxy": ""}
        limited = ("/bin/sh", "-c", _LIMITED, "git", str(MAX_MEMORY_BYTES >> 10), str(MAX_DOWNLOAD_BYTES >> 9))
        try:
            done = await run_program(
                *limited,
                _program(),
                *arguments,
                timeout_seconds=TIMEOUT_SECONDS,
                env=isolated | environment,
                own_group=True,
            )
        except TimeoutError:
            raise GitError(f"{self.url}: git {arguments[0]} took longer than {TIMEOUT_SECONDS:g} s") from None
        except OSError as problem:
            raise GitError(f"{self.url}: {problem}") from problem
        if done.code:
            raise GitError(f"{self.url}: {_cause(Path(directory), done.err) or f'git has ended with {done.code}'}")
        return done.out


async def _reachable(addresses: list[str], port: int) -> str:
    """Return the address that wins a race. git races the addresses of HTTP servers, but not for its own protocol."""
    if len(addresses) == 1:
        return addresses[0]
    async with asyncio.timeout(TIMEOUT_SECONDS):
        transport, _ = await connect(asyncio.Protocol, addresses[0], port, addresses=addresses)
    peer = transport.get_extra_info("peername")
    transport.close()
    return str(peer[0]) if peer else addresses[0]


def _share_roots(file: Path) -> dict[str, str]:
    """Write the system's roots to ``file``, and return the variables that make git trust them."""
    own = certificates_in(os.environ.get("GIT_SSL_CAINFO", ""))
    file.write_bytes(pem_bundle((*system_roots(os.environ), *own)))
    return dict.fromkeys(("GIT_SSL_CAINFO", "GIT_PROXY_SSL_CAINFO"), str(file))


def _cause(directory: Path, shell_errors: bytes) -> str:
    """Return why git has failed in ``directory``."""
    written = [directory / _ERRORS, *directory.glob("objects/pack/*")]
    if not written[0].exists():
        return shell_errors.decode(errors="replace").strip()
    if any(file.stat().st_size >= MAX_DOWNLOAD_BYTES for file in written):
        return f"the server has sent more than {MAX_DOWNLOAD_BYTES} bytes"
    with written[0].open("rb") as errors:
        errors.seek(max(written[0].stat().st_size - 500, 0))
        return " ".join(errors.read().decode(errors="replace").split())


def _program() -> str:
    if not (program := find_program("git")):
        raise GitError("git is not installed on the machine of the pipelines controller")
    return program


async def _require_pinning() -> None:
    version = (await run_program(_program(), "--version")).out.decode().strip()
    if tuple(map(int, re.findall(r"\d+", version)[:2])) < _PINS_ADDRESSES:
        raise GitError(f"{version} cannot be held to the egress policy over HTTP: install git 2.37 or newer")
