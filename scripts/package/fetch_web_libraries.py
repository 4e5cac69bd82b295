#!/usr/bin/env python3
"""Put the web pages' libraries, the dependencies in package.json, into the package.

Usage: scripts/package/fetch_web_libraries.py

The build hook runs this, so it uses only the standard library. It downloads the archives in package-lock.json with the
user's settings for npm, and checks their hashes. Each library becomes one ES module, so the pages need no bundler.
Where the registry is out of its reach, npm does that if it is installed: it has a cache, and knows more proxies.
"""

import base64
import hashlib
import io
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, InvalidURL
from pathlib import Path
from urllib.parse import quote, unquote, urljoin, urlsplit

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "src/sextant/_shared/wire/web/ui/lib"
_PUBLIC_REGISTRY = "https://registry.npmjs.org"
_STYLES = {"uplot": "dist/uPlot.min.css", "@xterm/xterm": "css/xterm.css"}
_IMPORT = re.compile(r"""^((?:import|export) .* from )['"]([^.'"][^'"]*)['"]""", re.MULTILINE)
_VARIABLE = re.compile(r"\$\{([^${}?]+)(\?)?\}")  # ${TOKEN}, or ${TOKEN?} if it may be unset
_TIMEOUT_SECONDS = 30
_NPM_SECONDS = 180
_PARALLEL_DOWNLOADS = 6
_MAX_REDIRECTS = 10
_MAX_BYTES = 64 << 20

Settings = Mapping[str, str]
"""npm's settings, by their names in an ``.npmrc``."""


class FetchError(Exception):
    """The libraries could not be fetched."""


class _NotFoundError(FetchError):
    """The registry has answered 404."""


class _UnreachableError(FetchError):
    """The registry cannot be asked."""


class _TransientError(_UnreachableError):
    """Another attempt may succeed."""


def _read_settings() -> Settings:
    """Merge as npm does: variables win over the project's file, that over the user's, and that over the machine's."""
    settings = _read_npmrc(ROOT / ".npmrc")
    for variable, value in sorted(os.environ.items()):
        if value and variable.lower().startswith("npm_config_"):
            key = variable[len("npm_config_") :]
            settings[key if key.startswith("//") else key.lower().replace("_", "-")] = _expand(value)
    settings = _read_npmrc(Path(settings.get("userconfig", "~/.npmrc"))) | settings
    for file in _global_files(settings):
        settings = _read_npmrc(file) | settings
    return {key: value for key, value in settings.items() if value not in ("", "null")}


def _global_files(settings: Settings) -> list[Path]:
    if "globalconfig" in settings:
        return [Path(settings["globalconfig"])]
    node = Path(shutil.which("node") or "/usr/local/bin/node").resolve()
    prefix = settings.get("prefix") or os.environ.get("PREFIX") or node.parent.parent
    return [Path(prefix, "etc/npmrc"), Path("/etc/npmrc")]  # the second is that of distributions' packages


def _read_npmrc(file: Path) -> dict[str, str]:
    try:
        text = Path(os.path.expanduser(file)).read_text(encoding="utf-8-sig")  # noqa: PTH111 - there may be no home
    except FileNotFoundError, NotADirectoryError:
        return {}
    except (OSError, UnicodeError) as error:
        raise FetchError(f"{file} cannot be read: {error}") from error
    settings: dict[str, str] = {}
    for line in map(str.strip, text.splitlines()):
        if line.startswith("["):  # npm uses nothing in a section
            break
        name, equals, rest = line.partition("=")
        key = _ini_text(name)
        value = _ini_text(rest) if equals else "true"
        if key.endswith("[]"):
            key = key.removesuffix("[]")
            value = f"{settings.get(key, '')}\n{value}".strip()
        settings[key] = value
    return settings


def _ini_text(text: str) -> str:
    """Return a key or a value without its quotes or its comment, and with its variables expanded."""
    if quoted := re.fullmatch(r"""(["'])(.*)\1""", text.strip()):
        return _expand(quoted[2].replace("\\n", "\n"))
    uncommented = re.split(r"(?<!\\)[;#]", text)[0].strip()
    return _expand(re.sub(r"\\([;#\\])", r"\1", uncommented))


def _expand(text: str) -> str:
    return _VARIABLE.sub(lambda found: os.environ.get(found[1], "" if found[2] else found[0]), text)


def _without_login(url: str) -> str:
    return re.sub(r"(?<=//)[^/]*@", "", url, count=1)


def _login_for(url: str, settings: Settings) -> Settings:
    """Return the settings ``//HOST/PATH:NAME`` with the longest path that ``url`` is below, by their names."""
    parts = urlsplit(_without_login(url))
    host = parts.netloc.lower().removesuffix(":443" if parts.scheme == "https" else ":80")
    prefix = f"//{host}{parts.path}"
    names = ("_authToken", "_auth", "username", "_password", "certfile", "keyfile")
    while prefix != "//":
        if login := {name: settings[key] for name in names if (key := f"{prefix}:{name}") in settings}:
            return login
        prefix = re.sub(r"([^/]+|/)$", "", prefix)
    return {}


def _authorization(url: str, login: Settings) -> str:
    if "_authToken" in login:
        return f"Bearer {login['_authToken'].strip()}"
    if "_auth" in login:
        return f"Basic {login['_auth'].strip()}"
    parts = urlsplit(url)
    if "username" in login and "_password" in login:
        pair = f"{login['username']}:".encode() + base64.b64decode(login["_password"] + "==")
    elif parts.username:
        pair = unquote(f"{parts.username}:{parts.password or ''}").encode()
    else:
        return ""
    return f"Basic {base64.b64encode(pair).decode()}"


def _proxies_for(url: str, settings: Settings) -> dict[str, str]:
    parts = urlsplit(url)
    variables = urllib.request.getproxies_environment()
    named = (settings.get("https-proxy"), settings.get("proxy"), variables.get("https"), variables.get(parts.scheme))
    proxy = next((one for one in named if one and one != "false"), "")
    exempt = re.findall(r"[^\s,]+", f"{settings.get('noproxy', '')},{variables.get('no', '')}".lower())
    if not proxy or any(f".{parts.hostname}".endswith(f".{domain.strip('.')}") for domain in exempt):
        return {}
    if "://" in proxy and not proxy.lower().startswith("http://"):
        raise _UnreachableError(f"without npm, only an http:// proxy can be used, not {proxy.partition('://')[0]}://")
    return {parts.scheme: proxy}


def _tls_context(settings: Settings, login: Settings) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if "cafile" in settings:
            context.load_verify_locations(Path(settings["cafile"]).expanduser())
        elif "ca" in settings:
            context.load_verify_locations(cadata=settings["ca"])
        else:
            context.load_default_certs()
            if extra := os.environ.get("NODE_EXTRA_CA_CERTS"):
                context.load_verify_locations(extra)
        if "certfile" in login:
            context.load_cert_chain(login["certfile"], login.get("keyfile"))
    except OSError as error:
        raise FetchError(f"npm's cafile, ca, certfile or NODE_EXTRA_CA_CERTS cannot be used: {error}") from error
    if settings.get("strict-ssl") == "false":
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _open(url: str, settings: Settings) -> HTTPResponse:
    """Send one request. A redirect is not followed, since its target has its own login and proxy."""
    login = _login_for(url, settings)
    request = urllib.request.Request(_without_login(url), headers={"User-Agent": "sextant-build"})
    if authorization := _authorization(url, login):
        request.add_header("Authorization", authorization)
    opener = urllib.request.OpenerDirector()
    opener.add_handler(urllib.request.ProxyHandler(_proxies_for(url, settings)))
    opener.add_handler(urllib.request.UnknownHandler())
    opener.add_handler(urllib.request.HTTPHandler())
    if request.type == "https":
        opener.add_handler(urllib.request.HTTPSHandler(context=_tls_context(settings, login)))
    response: HTTPResponse = opener.open(request, timeout=_TIMEOUT_SECONDS)
    return response


def _get(url: str, settings: Settings) -> bytes:
    for _ in range(_MAX_REDIRECTS):
        shown = _without_login(url).partition("?")[0]
        try:
            with _open(url, settings) as response:
                body = response.read(_MAX_BYTES + 1)
        except ValueError, InvalidURL:  # its text may quote a password
            raise FetchError("npm's settings have a malformed registry, proxy or login") from None
        except (OSError, HTTPException) as error:
            raise _TransientError(f"{shown} cannot be fetched: {error}") from error
        if len(body) > _MAX_BYTES:
            raise FetchError(f"{shown} is larger than {_MAX_BYTES >> 20} MiB")
        if response.length:
            raise _TransientError(f"the download of {shown} broke off")
        if response.status == HTTPStatus.OK:
            return body
        if response.status >= HTTPStatus.BAD_REQUEST or "Location" not in response.headers:
            raise _refusal(shown, response.status)
        target = urljoin(url, response.headers["Location"])
        url = _no_downgrade(url, target)
    raise FetchError(f"the registry redirects more than {_MAX_REDIRECTS} times")


def _refusal(url: str, status: int) -> FetchError:
    message = f"{url} answers {status}"
    if status == HTTPStatus.NOT_FOUND:
        return _NotFoundError(message)
    return _TransientError(message) if status >= HTTPStatus.INTERNAL_SERVER_ERROR else FetchError(message)


def _no_downgrade(url: str, target: str) -> str:
    """Return the ``target`` to which ``url`` refers. Logins name no scheme, so one would be sent in the clear."""
    if urlsplit(url).scheme == "https" and urlsplit(target).scheme != "https":
        raise FetchError("the registry refers from HTTPS to an address without it")
    return target


def _download(package: str, version: str, settings: Settings) -> bytes:
    scope, _, name = package.rpartition("/")
    registry = (settings.get(f"{scope}:registry") or settings.get("registry") or _PUBLIC_REGISTRY).rstrip("/")
    try:
        return _get(f"{registry}/{package}/-/{name}-{version}.tgz", settings)
    except _NotFoundError:  # some registries keep archives elsewhere
        metadata = _get(f"{registry}/{quote(package, safe='@')}", settings)
    try:
        url = json.loads(metadata)["versions"][version]["dist"]["tarball"]
    except (ValueError, LookupError, TypeError) as error:
        raise FetchError(f"{_without_login(registry)} does not have {package} {version}") from error
    return _get(_no_downgrade(registry, url.replace(_PUBLIC_REGISTRY, registry)), settings)


def _locked_files(package: str, locked: Mapping[str, str], settings: Settings) -> dict[str, bytes]:
    """Return the files of a package's archive by their paths, if it has the locked hash."""
    try:
        archive = _download(package, locked["version"], settings)
    except _TransientError:
        archive = _download(package, locked["version"], settings)
    integrity = f"sha512-{base64.b64encode(hashlib.sha512(archive).digest()).decode()}"
    if integrity not in locked.get("integrity", "").split():
        raise FetchError(f"{package} {locked['version']} does not have the SHA-512 hash in package-lock.json")
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name.partition("/")[2]: file.read() for member in tar if (file := tar.extractfile(member))}


def _download_all(locked: Mapping[str, Mapping[str, str]]) -> list[dict[str, bytes]]:
    settings = _read_settings()
    if settings.get("offline") == "true":
        raise _UnreachableError("npm's setting offline is true")
    with ThreadPoolExecutor(_PARALLEL_DOWNLOADS) as pool:
        return list(pool.map(lambda package: _locked_files(package, locked[package], settings), locked))


def _install_all(npm: str, packages: Iterable[str]) -> list[dict[str, bytes]]:
    """Return the files of each package by way of npm, which checks the locked hashes too."""
    flags = ["--omit=dev", "--ignore-scripts", "--no-audit", "--no-fund", "--fetch-retries=1", "--loglevel=error"]
    authorities = ssl.get_default_verify_paths().cafile  # Node does not trust the machine's by itself
    env = ({"NODE_EXTRA_CA_CERTS": authorities} if authorities else {}) | dict(os.environ)
    with tempfile.TemporaryDirectory() as work:
        for name in ("package.json", "package-lock.json", ".npmrc"):
            if (ROOT / name).exists():
                shutil.copy(ROOT / name, work)
        try:
            subprocess.run(
                [npm, "ci", *flags], cwd=work, env=env, capture_output=True, text=True, timeout=_NPM_SECONDS, check=True
            )
        except subprocess.TimeoutExpired as error:
            raise FetchError(f"npm did not finish within {_NPM_SECONDS} s") from error
        except subprocess.CalledProcessError as error:
            raise FetchError(f"npm failed: {' '.join(error.stderr.splitlines()[:3])}") from error
        return [_files_below(Path(work, "node_modules", package)) for package in packages]


def _files_below(folder: Path) -> dict[str, bytes]:
    if not folder.is_dir():
        raise FetchError(f"npm has not installed {folder.name}")
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def _file_name(package: str) -> str:
    return package.removeprefix("@").replace("/", "-")


def _assets(package: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return a package's ES module, with its imports pointed at its neighbours, and its style sheet."""
    manifest = json.loads(files["package.json"])
    code = files[(manifest.get("module") or manifest["main"]).removeprefix("./")].decode()
    code = _IMPORT.sub(lambda found: f'{found[1]}"./{_file_name(found[2])}.js"', code)
    assets = {f"{_file_name(package)}.js": code.encode()}
    if package in _STYLES:
        assets[f"{_file_name(package)}.css"] = files[_STYLES[package]]
    return assets


def _notice(package: str, files: Mapping[str, bytes]) -> str:
    manifest = json.loads(files["package.json"])
    texts = [text.decode() for name, text in files.items() if name.startswith("LICEN")] or [manifest["license"]]
    return f"{package} {manifest['version']}\n\n{''.join(texts)}\n"


def _digest() -> str:
    return hashlib.sha256((ROOT / "package-lock.json").read_bytes() + Path(__file__).read_bytes()).hexdigest()


def is_current() -> bool:
    stamp = TARGET / "digest"
    return stamp.exists() and stamp.read_text() == _digest()


def fetch() -> None:
    """Bring the libraries up to date. On failure, those of an earlier run stay as they are."""
    if is_current():
        return
    entries = json.loads((ROOT / "package-lock.json").read_bytes())["packages"]
    locked = {path.removeprefix("node_modules/"): one for path, one in entries.items() if path and not one.get("dev")}
    try:
        contents = _download_all(locked)
    except _UnreachableError:
        if not (npm := shutil.which("npm")):
            raise
        contents = _install_all(npm, locked)
    assets = {"LICENSES.txt": "\n".join(map(_notice, locked, contents, strict=False)).encode()}
    for package, files in zip(locked, contents, strict=True):
        assets |= _assets(package, files)
    shutil.rmtree(TARGET, ignore_errors=True)
    TARGET.mkdir(parents=True, exist_ok=True)
    for name, content in assets.items():
        (TARGET / name).write_bytes(content)
    (TARGET / "digest").write_text(_digest())


if __name__ == "__main__":
    try:
        fetch()
    except FetchError as failure:
        sys.exit(f"error: {failure}")
