"""Reads a remote Git repository for an API object, with the ``git`` program and under the egress policy.

``git`` connects only to an address that the policy has checked. It follows no redirects, and reads none of the host's
configuration or credentials. Its time, memory and files are limited, whatever the server sends.
"""

import os
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

from sextant.foundation.errors import SextantError
from sextant.foundation.programs import find_program, run_program
from sextant.wire.egress import EgressPolicy
from sextant.wire.http.basic_auth import basic_header
from sextant.wire.http.pool import Origin
from sextant.wire.http.proxies import proxy_for
from sextant.wire.urls import join_host_port

TIMEOUT_SECONDS = 60.0
MAX_MEMORY_BYTES = MAX_DOWNLOAD_BYTES = 256 << 20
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
        url, environment = await self._connection()
        with tempfile.TemporaryDirectory(prefix="git-") as directory:
            listing = await self._git(directory, environment, "ls-remote", "--heads", "--tags", "--", url)
        pairs = (line.partition("\t") for line in listing.decode(errors="replace").split("\n") if line)
        return {name.removesuffix("^{}"): commit for commit, _, name in pairs}  # a peeled tag follows its object

    async def read(self, revision: str, path: str, max_bytes: int) -> tuple[bytes, str]:
        """Return the file ``path`` at a branch, a tag or a commit, and the id of that commit."""
        if not _REVISION.fullmatch(revision) or "\0" in path:
            raise GitError(f"{revision!r:.200} is not a branch, a tag or a commit, or {path!r:.200} is not a path")
        url, environment = await self._connection()
        with tempfile.TemporaryDirectory(prefix="git-") as directory:

            async def git(*arguments: str) -> bytes:
                return await self._git(directory, environment, *arguments)

            await git("init", "--quiet", "--bare", "--template=")
            await git("remote", "add", "--", "origin", url)
            await git("fetch", "--quiet", "--no-tags", "--depth=1", "--filter=blob:none", "--", "origin", revision)
            commit = (await git("rev-parse", "FETCH_HEAD^{commit}")).decode().strip()
            blob = f"{commit}:{path.removeprefix('./').lstrip('/')}"
            if int(await git("cat-file", "-s", blob)) > max_bytes:
                raise GitError(f"{path} is larger than {max_bytes} bytes")
            return await git("cat-file", "blob", blob), commit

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
                addresses = [f"[{one}]" if ":" in one else one for one in await self.egress.resolve(host, port)]
                if parts.scheme == "git":
                    url = f"git://{addresses[0]}:{port}{parts.path}"
                elif ":" not in host:
                    await _require_pinning()
                    settings["http.curloptResolve"] = f"{join_host_port(host, port)}:{','.join(addresses)}"
        except (OSError, UnicodeError) as problem:
            raise GitError(f"{self.url}: {problem}") from problem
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
