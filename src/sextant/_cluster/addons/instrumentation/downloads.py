"""Downloading the files of a lock from PyPI, npm and Maven Central, or from the mirrors that the machine names.

Promises: each file has the hash that the lock gives; no downloaded code runs; a login goes only to its own host; a
registry that does not answer is given up within seconds.
"""

import asyncio
import base64
import hashlib
import os
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urljoin, urlsplit
from xml.etree import ElementTree as ET

from sextant._shared.foundation.programs import run_program
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.building.tool_settings import tool_settings
from sextant._shared.images.errors import UnavailableError, VerificationError
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.trust import names_roots, pem_bundle, system_roots, trust_system_roots

NPM_REGISTRY = "https://registry.npmjs.org"
MAVEN_CENTRAL = "https://repo.maven.apache.org/maven2"
PURE_WHEELS = ("--only-binary=:all:", "--platform=any", "--implementation=py", "--abi=none")
"""pip's options for wheels without native code, which suit any processor and C library."""

_CONNECT_SECONDS = 5
_SILENCE_SECONDS = 30.0
_PIP_SECONDS = 600.0
_MAX_BYTES = 64 << 20
_MAX_REDIRECTS = 5
_PARALLEL_DOWNLOADS = 8


@dataclass(frozen=True, slots=True)
class _Download:
    """A file to fetch. ``digest`` is in hexadecimal, and ``authorization`` is the header for the host of ``url``."""

    url: str
    algorithm: str
    digest: str
    authorization: str = ""


async def download_wheels(lock: str, directory: Path) -> dict[str, list[Path]]:
    """Return the wheels for each version of a lock whose lines are ``PYTHON_VERSION REQUIREMENT --hash=HASH``."""
    requirements: dict[str, str] = {}
    for version, _, requirement in (line.partition(" ") for line in lock.splitlines(keepends=True)):
        requirements[version] = requirements.get(version, "") + requirement
    wheels = await _gather(_run_pip(text, version, directory / version) for version, text in requirements.items())
    return dict(zip(requirements, wheels, strict=True))


async def _run_pip(requirements: str, python_version: str, directory: Path) -> list[Path]:
    """Download wheels with pip, which applies its own index and proxy settings."""
    await asyncio.to_thread(directory.mkdir)
    (directory / "requirements.txt").write_text(requirements)
    options = ["--quiet", "--no-input", "--no-deps", "--require-hashes", "--retries=0", f"--timeout={_CONNECT_SECONDS}"]
    options += [f"--python-version={python_version}"]
    files = ["--dest", str(directory), "--requirement", str(directory / "requirements.txt")]
    env = await asyncio.to_thread(_pip_trust, directory / "ca.pem")
    try:
        pip = await run_program(
            *pip_command(), "download", *options, *PURE_WHEELS, *files, timeout_seconds=_PIP_SECONDS, env=env
        )
    except TimeoutError:
        raise UnavailableError(f"pip took longer than {_PIP_SECONDS:.0f} s") from None
    output = pip.err.decode(errors="replace")
    if "DO NOT MATCH THE HASHES" in output:
        raise VerificationError("a wheel from pip's index does not have the pinned hash")
    if pip.code:
        reason = output.strip().rpartition("\n")[2].removeprefix("ERROR: ")
        hint = "pip's index cannot be reached, or lacks a package" if "No matching" in reason else "pip failed"
        raise UnavailableError(f"{hint}: {reason}")
    return await asyncio.to_thread(lambda: sorted(directory.glob("*.whl")))


def _pip_trust(file: Path) -> dict[str, str]:
    """Write the CAs that the environment names to ``file``, and return the variable that makes pip trust them."""
    if os.environ.get("PIP_CERT") or not names_roots(os.environ):
        return {}
    file.write_bytes(pem_bundle(tuple(system_roots(os.environ))))
    return {"PIP_CERT": str(file)}


async def download_npm_packages(lock: str) -> dict[str, bytes]:
    """Return the tarball for each path of a lock whose lines are ``node_modules/NAME VERSION INTEGRITY``."""
    npmrc = tool_settings("npm", os.environ, with_logins=True).files.get("npmrc", b"").decode()
    settings = dict(line.partition("=")[::2] for line in npmrc.splitlines())
    downloads = {}
    for path, version, integrity in map(str.split, lock.splitlines()):
        name = path.rpartition("node_modules/")[2]
        scope, _, bare_name = name.rpartition("/")
        registry = settings.get(f"{scope}:registry") or settings.get("registry") or NPM_REGISTRY
        url = f"{registry.rstrip('/')}/{name}/-/{bare_name}-{version}.tgz"
        algorithm, _, digest = integrity.partition("-")
        downloads[path] = _Download(url, algorithm, base64.b64decode(digest).hex(), _npm_login(url, settings))
    return dict(zip(downloads, await _fetch_all(list(downloads.values())), strict=True))


async def download_maven_artifact(lock: str) -> bytes:
    """Return the file of a lock whose line is ``PATH SHA256``, from Maven Central or its mirror in ``settings.xml``."""
    path, digest = lock.split()
    text = tool_settings("maven", os.environ, with_logins=True).files.get("settings.xml", b"<settings/>")
    settings = ET.fromstring(text)  # noqa: S314 - made from the user's own file
    repository, authorization = MAVEN_CENTRAL, ""
    mirrors = sorted(settings.iter("mirror"), key=lambda mirror: mirror.findtext("mirrorOf") != "central")
    if (mirror := next(filter(_mirrors_central, mirrors), None)) is not None:
        repository = mirror.findtext("url", "").strip().rstrip("/")
        for server in settings.iter("server"):
            if server.findtext("id") == mirror.findtext("id") and (user := server.findtext("username")):
                authorization = _basic(user, server.findtext("password", ""))
    return (await _fetch_all([_Download(f"{repository}/{path}", "sha256", digest, authorization)]))[0]


def _mirrors_central(mirror: ET.Element) -> bool:
    patterns = {pattern.strip() for pattern in mirror.findtext("mirrorOf", "").split(",")}
    return "!central" not in patterns and not patterns.isdisjoint({"central", "*", "external:*"})


def _npm_login(url: str, settings: Mapping[str, str]) -> str:
    """Return the Authorization header from the ``.npmrc`` entries with the longest prefix of ``url``."""
    prefix = url.partition(":")[2]
    while (prefix := prefix.rpartition("/")[0]).strip("/"):
        if token := settings.get(f"{prefix}/:_authToken"):
            return f"Bearer {token}"
        if encoded := settings.get(f"{prefix}/:_auth"):
            return f"Basic {encoded}"
        if user := settings.get(f"{prefix}/:username"):
            return _basic(user, base64.b64decode(settings.get(f"{prefix}/:_password", "")).decode())
    return ""


def _basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


async def _fetch_all(downloads: Sequence[_Download]) -> list[bytes]:
    session = _Session()
    try:
        return await _gather(map(session.fetch, downloads))
    finally:
        await session.close()


async def _gather[T](coroutines: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run coroutines at the same time. The first failure ends the others, and is raised."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(coroutine) for coroutine in coroutines]
    except ExceptionGroup as failures:
        first = failures.exceptions[0]
        raise first from first.__cause__
    return [task.result() for task in tasks]


class _Session:
    """HTTP clients by origin, which use the environment's proxy, the system's roots and ``NODE_EXTRA_CA_CERTS``."""

    def __init__(self) -> None:
        self._clients: dict[str, HttpClient] = {}
        self._slots = asyncio.Semaphore(_PARALLEL_DOWNLOADS)

    async def fetch(self, download: _Download) -> bytes:
        parts = urlsplit(download.url)
        url = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
        login = _basic(unquote(parts.username), unquote(parts.password or "")) if parts.username else ""
        try:
            async with self._slots:
                content = await self._follow(url, download.authorization or login)
        except (TransportError, OSError, ValueError) as error:
            raise UnavailableError(f"{url}: {str(error) or 'no answer'}") from error
        if hashlib.new(download.algorithm, content).hexdigest() != download.digest:
            raise VerificationError(f"{url} does not have the pinned hash")
        return content

    async def close(self) -> None:
        for client in self._clients.values():
            await client.close()

    async def _follow(self, first_url: str, authorization: str) -> bytes:
        url = first_url
        for _ in range(_MAX_REDIRECTS):
            parts = urlsplit(url)
            is_home = parts[:2] == urlsplit(first_url)[:2]
            response = await self._client(f"{parts.scheme}://{parts.netloc}").stream(
                "GET",
                parts._replace(scheme="", netloc="", fragment="").geturl(),
                headers=[("authorization", authorization)] if authorization and is_home else [],
                timeout_seconds=_SILENCE_SECONDS,
                read_idle_seconds=_SILENCE_SECONDS,
            )
            try:
                if 300 <= response.status < 400 and (location := response.headers.get("location")):
                    url = urljoin(url, location)
                    continue
                if response.status != 200:
                    raise UnavailableError(f"{first_url}: status {response.status}")
                content = bytearray()
                while len(content) <= _MAX_BYTES and (piece := await response.read()):
                    content += piece
                return bytes(content)
            finally:
                await response.close()
        raise UnavailableError(f"{first_url}: too many redirects")

    def _client(self, origin: str) -> HttpClient:
        if not origin.startswith(("http://", "https://")):
            raise ValueError("a registry's URL must begin with https:// or http://")
        if origin not in self._clients:
            extra = os.environ.get("NODE_EXTRA_CA_CERTS", "")
            tls = ClientTLS(ca_file=extra, adjust=trust_system_roots) if os.access(extra, os.R_OK) else ClientTLS()
            self._clients[origin] = HttpClient(
                origin,
                tls if origin.startswith("https:") else None,
                limits=ClientLimits(connect_seconds=_CONNECT_SECONDS),
                headers=[("user-agent", "sextant")],
                proxy=environment_proxy(origin),
            )
        return self._clients[origin]
