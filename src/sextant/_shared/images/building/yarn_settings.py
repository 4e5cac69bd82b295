"""The settings of Yarn 2 and later that no variable can carry: logins, scopes, and exceptions to a proxy.

Yarn reads the ``.yarnrc.yml`` of every folder above a project, and the nearest wins. So it is mounted at the root.
"""

import base64
import re
from collections.abc import Mapping, Sequence
from urllib.parse import SplitResult, unquote, urlsplit

from sextant._shared.foundation.formats.jsonio import JSONObject

YARN_FILE = ".yarnrc.yml"


def may_mount_yarn_file(dockerfile: str) -> bool:
    """Whether the file would hide none of the project's: it is built in another folder than the root."""
    folders = re.findall(r"(?im)^\s*WORKDIR\s+(\S+)", dockerfile)
    names_file = re.search(r"[\s>\"']/\.yarnrc\.yml", dockerfile)
    return bool(folders) and all(folder.strip("\"'/.") for folder in folders) and not names_file


def registry_settings(npm: Mapping[str, str]) -> JSONObject:
    """Translate the registries and logins of an ``npmrc``."""
    settings: JSONObject = {}
    for key in (key for key in npm if re.fullmatch(r"(@.+:)?registry", key)):
        given = urlsplit(npm[key].rstrip("/"))
        url = given._replace(netloc=given.netloc.rpartition("@")[2]).geturl()
        if key.startswith("@"):
            scope = key.removeprefix("@").removesuffix(":registry")
            settings.setdefault("npmScopes", {})[scope] = {"npmRegistryServer": url}
        if login := _login(given, npm):
            settings.setdefault("npmRegistries", {})[url] = {"npmAlwaysAuth": True, **login}
        if given.scheme == "http":
            settings.setdefault("unsafeHttpWhitelist", []).append(given.hostname)
    return settings


def proxy_settings(proxies: Mapping[str, SplitResult], direct_hosts: Sequence[str]) -> JSONObject:
    settings: JSONObject = {f"{scheme}Proxy": proxy.geturl() for scheme, proxy in proxies.items()}
    if settings:
        settings["networkSettings"] = {host: dict.fromkeys(settings, "") for host in direct_hosts}
    return settings


def _login(registry: SplitResult, npm: Mapping[str, str]) -> dict[str, str]:
    """Return the login of the longest path that leads to a registry, as npm chooses it."""
    place = f"//{registry.netloc.rpartition('@')[2]}{registry.path}/"
    while place != "//":
        if token := npm.get(f"{place}:_authToken"):
            return {"npmAuthToken": token}
        if pair := npm.get(f"{place}:_auth"):
            return {"npmAuthIdent": pair}
        if user := npm.get(f"{place}:username"):
            return _basic_login(user, npm.get(f"{place}:_password", ""))
        place = re.sub(r"([^/]+|/)$", "", place)
    if registry.username:
        password = base64.b64encode(unquote(registry.password or "").encode()).decode()
        return _basic_login(unquote(registry.username), password)
    return {}


def _basic_login(user: str, encoded_password: str) -> dict[str, str]:
    try:
        pair = f"{user}:".encode() + base64.b64decode(f"{encoded_password}==")
    except ValueError:  # npm's login with it fails too, and the registry says so
        return {}
    return {"npmAuthIdent": base64.b64encode(pair).decode()}
