"""The machine's CAs, proxies and package registries, in the forms that npm, Go, Maven and Java read in a ``RUN``.

A build argument is recorded in the image's history, so logins travel only in files, which are mounted.
"""

import fnmatch
import hashlib
import json
import os
import re
import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from urllib.parse import SplitResult, quote, unquote, urlsplit
from xml.etree import ElementTree as ET

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.encodings import decode_text, searchable_text
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.yarn_settings import (
    YARN_FILE,
    may_mount_yarn_file,
    proxy_settings,
    registry_settings,
)
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.wire.http.proxies import split_proxy_url
from sextant._shared.wire.trust import names_roots, system_roots

MOUNT_POINT = "/run/build-settings"
YARN_REGISTRY = "YARN_NPM_REGISTRY_SERVER"
_YARN_1_SETTINGS = "NPM_CONFIG_USERCONFIG"
_YARN_PROXIES = {"http": "YARN_HTTP_PROXY", "https": "YARN_HTTPS_PROXY"}
_HAS_USER_NPMRC = re.compile(
    r"(~|HOME\S?|/root|/home/[^\s/]+)/\.npmrc|npmrc\s+(/root|/home|\$)|(npm|yarn) (config|set|login)|(?i:userconfig)"
)
_GRADLE_SCRIPT = """\
def point = { repository, mirror ->
    repository.url = mirror.url
    if (repository.hasProperty('allowInsecureProtocol')) {
        repository.allowInsecureProtocol = mirror.url.startsWith('http:')
    }
    if (mirror.username) {
        repository.credentials.username = mirror.username
        repository.credentials.password = mirror.password
    }
}
def redirect = { repositories ->
    repositories.withType(MavenArtifactRepository).all { repository ->
        if (central && repository.url?.host in ['repo.maven.apache.org', 'repo1.maven.org']) {
            point(repository, central)
        }
    }
}
// The portal stays behind its mirror, since a mirror of "*" need not have Gradle's plugins.
def prefer = { repositories ->
    if (portal) {
        def mirror = repositories.maven { point(it, portal) }
        repositories.remove(mirror)
        repositories.addFirst(mirror)
    }
}
def preferIfUsed = { repositories ->
    if (repositories.withType(MavenArtifactRepository).any { it.url?.host == 'plugins.gradle.org' }) {
        prefer(repositories)
    }
}
def preparePlugins = { settings ->
    def repositories = settings.pluginManagement.repositories
    def isDefault = repositories.isEmpty()
    prefer(repositories)
    if (portal && isDefault) {  // the portal is the default only until the project names a repository
        def implied = repositories.gradlePluginPortal()
        repositories.whenObjectAdded { implied.content { it.excludeGroupByRegex('.*') } }
    }
    redirect(repositories)
}
if (gradle.metaClass.respondsTo(gradle, 'beforeSettings')) {
    beforeSettings(preparePlugins)
} else {
    settingsEvaluated(preparePlugins)
}
settingsEvaluated { settings ->
    if (settings.hasProperty('dependencyResolutionManagement')) {
        redirect(settings.dependencyResolutionManagement.repositories)
    }
}
allprojects { project ->
    prefer(project.buildscript.repositories)
    redirect(project.buildscript.repositories)
    redirect(project.repositories)
    project.afterEvaluate { preferIfUsed(project.repositories) }
}
"""
_USES_NODE = re.compile(r"\b(node|npm|npx|pnpm|yarn|corepack)\b")
_USES_GO = re.compile(r"\b(golang|go)\b")
_USES_JAVA = re.compile(r"java|jdk|jre|temurin|corretto|maven|mvn|gradle")
_PUBLIC_NPM = ("registry.npmjs.org", "registry.yarnpkg.com")
_GO_DEFAULTS = {"GOPROXY": "https://proxy.golang.org,direct", "GOSUMDB": "sum.golang.org"}
_GO_VARIABLES = (*_GO_DEFAULTS, "GOPRIVATE", "GONOPROXY", "GONOSUMDB", "GOINSECURE")
_URL_LOGIN = re.compile(r"(?<=://)[^/]*@")
# the scheme and login of one entry of GOPROXY; a comma or bar after the colon belongs to the password
_GO_LOGIN = re.compile(r"(?<![^,|])\s*(\w+://)?([^/,|:]*(?::[^/]*?)?@)")
_GO_SCHEME = re.compile(r"(?:^|[,|])\s*\w+://")
# between two schemes: a password whose start reads as a port, a path or a further entry just as well
_GO_UNCLEAR_LOGIN = re.compile(r":(\d+[,|]|.*/|.*@.*[,|]).*@")
_STORE_PASSWORD = "changeit"  # noqa: S105 - Java's default, and the store holds no secret


@dataclass(slots=True)
class ToolSettings:
    """The ``variables`` of every ``RUN``, and the ``files`` that they name below ``MOUNT_POINT``."""

    variables: dict[str, str] = field(default_factory=dict)
    files: dict[str, bytes] = field(default_factory=dict)

    def add_file(self, name: str, content: bytes) -> str:
        self.files[name] = content
        return f"{MOUNT_POINT}/{name}"

    def write(self, directory: Path) -> None:
        """Write the files for any user of a build to read. The parent of ``directory`` keeps others out."""
        directory.mkdir()
        directory.chmod(0o755)
        for name, content in self.files.items():
            (directory / name).write_bytes(content)
            (directory / name).chmod(0o644)


def tool_settings(dockerfile: str, environment: Mapping[str, str], *, with_logins: bool) -> ToolSettings:
    """Return the settings for the tools that the text of a ``dockerfile`` mentions, as far as they are not the default.

    ``with_logins`` adds the logins of the configured registries and mirrors, but never those of the public ones.
    """
    settings, home = ToolSettings(), Path(environment.get("HOME") or Path.home())
    if _USES_NODE.search(dockerfile):
        _add_npm(settings, environment, home, with_logins=with_logins)
    if re.search(r"\byarn\b", dockerfile):
        _add_yarn(settings, environment, dockerfile)
    if _USES_GO.search(dockerfile):
        _add_go(settings, environment, home, with_logins=with_logins)
    if _USES_JAVA.search(dockerfile):
        _add_java(settings, environment)
        _add_maven(settings, environment, home, with_logins=with_logins)
    if "GRADLE_INIT_SCRIPT" in dockerfile and "settings.xml" in settings.files:
        _add_gradle(settings)
    return settings


def overriding_variables(context: Path, ignore: DockerIgnore) -> list[str]:
    """Return the variables that a build must not get, as they would get in the way of its own registry for Yarn."""
    names = [YARN_REGISTRY, *_YARN_PROXIES.values()] if has_yarn_registry(context, ignore) else []
    if _has_line(context / ".yarnrc", r'"?registry\b', ignore):
        names += [_YARN_1_SETTINGS, *_YARN_PROXIES.values()]
    return names


def has_yarn_registry(context: Path, ignore: DockerIgnore) -> bool:
    """Whether a build gets a ``.yarnrc.yml`` with a default registry, which ``YARN_REGISTRY`` would override."""
    return _has_line(context / ".yarnrc.yml", r"""["']?npmRegistryServer["']?[ \t]*:""", ignore)


def _has_line(file: Path, start: str, ignore: DockerIgnore) -> bool:
    if ignore.excludes(file) or not (file.is_file() and os.access(file, os.R_OK)):
        return False
    return bool(re.search(f"^{start}", searchable_text(file.read_bytes()), re.MULTILINE))


def _users_settings(file: Path) -> bytes | None:
    """Read a tool's settings, or raise: without them, a build would ask the public registry for private packages.

    A home folder that this user may not enter is somebody else's.
    """
    is_in_reach = os.path.lexists(file) or (os.path.lexists(file.parent) and not os.access(file.parent, os.F_OK))
    return presence.read_settings(file) if is_in_reach else None


def _assignments(*files: Path) -> dict[str, str]:
    texts = (decode_text(_users_settings(file) or b"", file, "replace") for file in files)
    pairs = re.findall(r"^[ \t]*([^\s#;=]+)[ \t]*=(.*)", "\n".join(texts), re.MULTILINE)
    return {key: value.strip().strip("\"'") for key, value in pairs}


def _add_npm(settings: ToolSettings, environment: Mapping[str, str], home: Path, *, with_logins: bool) -> None:
    variables = {name.lower(): value for name, value in environment.items() if value}
    own = Path(variables.get("npm_config_userconfig") or home / ".npmrc")
    given = _assignments(Path(variables.get("npm_config_globalconfig") or "/etc/npmrc"), own)
    given = {key: re.sub(r"\$\{(\w+)\}", lambda name: environment.get(name[1], ""), one) for key, one in given.items()}
    given |= {"registry": variables["npm_config_registry"]} if "npm_config_registry" in variables else {}
    registries = {key: url for key, url in given.items() if re.fullmatch(r"(@.+:)?registry", key)}
    public = {key: url for key, url in registries.items() if urlsplit(url).hostname in _PUBLIC_NPM}
    registries = {key: url for key, url in registries.items() if key not in public}
    if not registries:
        return
    chosen = {key: url if with_logins else _URL_LOGIN.sub("", url) for key, url in registries.items()}
    if "registry" in registries:  # which would otherwise be asked for the public scopes too
        chosen |= {key: _URL_LOGIN.sub("", url) for key, url in public.items()}
    hosts = tuple(f"//{urlsplit(url).netloc.rpartition('@')[2]}/" for url in registries.values())
    chosen |= {
        key: value for key, value in given.items() if with_logins and (key.startswith(hosts) or key == "always-auth")
    }
    text = "".join(f"{key}={value}\n" for key, value in chosen.items())
    settings.variables["NPM_CONFIG_GLOBALCONFIG"] = settings.add_file("npmrc", text.encode())
    if url := _URL_LOGIN.sub("", registries.get("registry", "")).rstrip("/"):
        settings.variables |= {YARN_REGISTRY: url, "COREPACK_NPM_REGISTRY": url}


def _add_yarn(settings: ToolSettings, environment: Mapping[str, str], dockerfile: str) -> None:
    """Yarn 1 reads npm's user settings but not the global ones. Later ones know no ``HTTPS_PROXY`` or ``NO_PROXY``."""
    npmrc = settings.files.get("npmrc", b"")
    if npmrc and not _HAS_USER_NPMRC.search(dockerfile):
        settings.variables[_YARN_1_SETTINGS] = settings.add_file("user-npmrc", npmrc)  # npm loads no file twice
    proxies, direct = _proxies(environment)
    hosts = [urlsplit(url).hostname or "" for url in re.findall(r"registry=(.*)", npmrc.decode())] or _PUBLIC_NPM
    has_exception = any(fnmatch.filter(hosts, pattern) for pattern in direct.split("|"))
    of_file = registry_settings(dict(re.findall(r"(.+?)=(.*)", npmrc.decode())))
    if has_exception or any("@" in proxy.netloc for proxy in proxies.values()):
        of_file |= proxy_settings(proxies, direct.split("|"))
    else:
        settings.variables |= {_YARN_PROXIES[scheme]: proxy.geturl() for scheme, proxy in proxies.items()}
    if of_file and may_mount_yarn_file(dockerfile):
        settings.add_file(YARN_FILE, json.dumps(of_file).encode())


def _add_gradle(settings: ToolSettings) -> None:
    """Add an init script with Maven's mirrors of Maven Central and of Gradle's plugin portal."""
    maven = ET.fromstring(settings.files["settings.xml"])  # noqa: S314 - written here
    central = _groovy_mirror(maven, "central")
    portal = _groovy_mirror(maven, r"(?i:[\w.-]*gradle[\w.-]*)")
    if central or portal:
        script = f"def central = {central or 'null'}\ndef portal = {portal or 'null'}\n{_GRADLE_SCRIPT}"
        settings.variables["GRADLE_INIT_SCRIPT"] = settings.add_file("mirror.gradle", script.encode())


def _groovy_mirror(maven: ET.Element, repository: str) -> str:
    """Return the mirror of the ids that match ``repository`` as a Groovy map, or "". A name beats a wildcard."""
    for pattern, mirror in product((repository, r"(external:)?\*"), maven.findall("mirrors/mirror")):
        mirrored = re.split(r"[\s,]+", mirror.findtext("mirrorOf", ""))
        is_excepted = any(re.fullmatch(f"!{repository}", entry) for entry in mirrored)
        if any(re.fullmatch(pattern, entry) for entry in mirrored) and not is_excepted:
            values = {"url": mirror.findtext("url", "").strip()}
            for server in maven.findall("servers/server"):
                if server.findtext("id") == mirror.findtext("id"):
                    values |= {key: server.findtext(key, "") for key in ("username", "password")}
            entries = (f"{key}: URLDecoder.decode('{quote(value)}', 'UTF-8')" for key, value in values.items())
            return f"[{', '.join(entries)}]"
    return ""


def _add_go(settings: ToolSettings, environment: Mapping[str, str], home: Path, *, with_logins: bool) -> None:
    file = environment.get("GOENV") or Path(environment.get("XDG_CONFIG_HOME") or home / ".config") / "go/env"
    saved = _assignments(Path(file))
    given = {name: environment.get(name) or saved.get(name, "") for name in _GO_VARIABLES}
    if any(_GO_UNCLEAR_LOGIN.search(part) for part in _GO_SCHEME.split(given["GOPROXY"])):
        raise InvalidArgumentError(
            "GOPROXY: a password cannot be told from an address, and could reach the image's history: "
            "start each URL with its scheme, and percent-encode , | / and @ in a password and @ in a path"
        )
    given["GOPROXY"] = _GO_LOGIN.sub(lambda entry: (entry[1] or "https://") + entry[2], given["GOPROXY"])  # as Go does
    proxies = [urlsplit(url) for url in re.split(r"[,|]", given["GOPROXY"])]
    if any(proxy.scheme == "file" for proxy in proxies):  # a folder of this machine
        given["GOPROXY"] = ""
    changed = {name: value for name, value in given.items() if value not in ("", _GO_DEFAULTS.get(name))}
    settings.variables |= {name: _URL_LOGIN.sub("", value) for name, value in changed.items()}
    logins = [
        f"machine {proxy.netloc.rpartition('@')[2]}\n"
        f"login {unquote(proxy.username)} password {unquote(proxy.password)}\n"
        for proxy in proxies
        if proxy.username and proxy.password
    ]
    if logins and with_logins:
        settings.variables["NETRC"] = settings.add_file("netrc", "".join(logins).encode())


def _proxies(environment: Mapping[str, str]) -> tuple[dict[str, SplitResult], str]:
    """Return the HTTP proxies by the scheme that they serve, and ``NO_PROXY`` as Java writes it."""
    urls = {
        one: environment.get(f"{one.upper()}_PROXY") or environment.get(f"{one}_proxy") for one in ("http", "https")
    }
    try:
        proxies = {scheme: split_proxy_url(url) for scheme, url in urls.items() if url}
    except ValueError as error:
        raise InvalidArgumentError(str(error)) from error
    listed = re.findall(r"[^\s,]+", environment.get("NO_PROXY") or environment.get("no_proxy") or "")
    domains = [entry.lstrip("*.") for entry in listed if re.fullmatch(r"[\w*.-]+", entry)]
    direct = ["localhost", "127.*", *(form for one in domains for form in ((one, f"*.{one}") if one else "*"))]
    return {scheme: proxy for scheme, proxy in proxies.items() if proxy.scheme == "http"}, "|".join(direct)


def _add_java(settings: ToolSettings, environment: Mapping[str, str]) -> None:
    options, (proxies, direct) = [], _proxies(environment)
    if names_roots(environment):
        store = settings.add_file("cacerts", java_trust_store(system_roots(environment)))
        options += [f"-Djavax.net.ssl.trustStore={store}"]
    for scheme, proxy in proxies.items():
        options += [f"-D{scheme}.proxyHost={proxy.hostname}", f"-D{scheme}.proxyPort={proxy.port or 80}"]
    options += [f"-Dhttp.nonProxyHosts={direct}"] if proxies else []
    if options:
        settings.variables["JAVA_TOOL_OPTIONS"] = " ".join(options)


def java_trust_store(certificates: Sequence[bytes]) -> bytes:
    """Return DER-encoded certificates as a key store in the JKS format, which every version of Java reads."""

    def text(value: str) -> bytes:
        return struct.pack(">H", len(value)) + value.encode()

    body = struct.pack(">III", 0xFEEDFEED, 2, len(certificates))
    for number, certificate in enumerate(certificates):
        body += struct.pack(">I", 2) + text(f"ca-{number}") + bytes(8)  # a trusted certificate, its alias and date
        body += text("X.509") + struct.pack(">I", len(certificate)) + certificate
    keyed = _STORE_PASSWORD.encode("utf-16-be") + b"Mighty Aphrodite" + body
    return body + hashlib.sha1(keyed, usedforsecurity=False).digest()


def _add_maven(settings: ToolSettings, environment: Mapping[str, str], home: Path, *, with_logins: bool) -> None:
    own = _maven_settings(home / ".m2/settings.xml", environment)
    mirrors, (proxies, direct) = own.findall("mirrors/mirror"), _proxies(environment)
    mirror_ids = {mirror.findtext("id") for mirror in mirrors if with_logins}
    servers = [server for server in own.findall("servers/server") if server.findtext("id") in mirror_ids]
    for url in own.findall("mirrors/mirror/url") if not with_logins else ():
        url.text = _URL_LOGIN.sub("", url.text or "")
    entries = [
        _element(
            "proxy",
            [
                _element(tag, text=str(value))
                for tag, value in {
                    "id": scheme,
                    "protocol": scheme,
                    "host": proxy.hostname,
                    "port": proxy.port or 80,
                    "username": unquote(proxy.username or ""),
                    "password": unquote(proxy.password or ""),
                    "nonProxyHosts": direct,
                }.items()
                if value
            ],
        )
        for scheme, proxy in proxies.items()
    ]
    if mirrors or entries:
        sections = [_element("mirrors", mirrors), _element("servers", servers), _element("proxies", entries)]
        file = settings.add_file("settings.xml", ET.tostring(_element("settings", sections)))
        settings.variables["MAVEN_ARGS"] = f"--global-settings {file}"


def _maven_settings(file: Path, environment: Mapping[str, str]) -> ET.Element:
    """Read the user's Maven settings, without XML namespaces and with ``${env.NAME}`` expanded."""
    text = _users_settings(file) or b"<settings/>"
    try:
        root = ET.fromstring(text)  # noqa: S314 - the user's own file
    except ET.ParseError as error:
        raise InvalidArgumentError(f"{file}: {error}") from error
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
        element.text = re.sub(r"\$\{env\.(\w+)\}", lambda name: environment.get(name[1], ""), element.text or "")
    return root


def _element(tag: str, children: Iterable[ET.Element] = (), text: str = "") -> ET.Element:
    element = ET.Element(tag)
    element.text = text
    element.extend(children)
    return element
