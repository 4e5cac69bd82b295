"""Converts the Secrets of a run's service account to credential files for git, ssh and registry clients."""

import base64
import json
from collections import defaultdict
from urllib.parse import quote

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.remote.access import secret_credentials
from sextant._shared.images.remote.auth import Credentials

DOCKER_CONFIG = ".docker/config.json"
_BASIC, _SSH = "kubernetes.io/basic-auth", "kubernetes.io/ssh-auth"


def credential_files(secrets: list[JSONObject]) -> dict[str, str]:
    """Return the contents of git, ssh and Docker credential files, by path relative to the home directory.

    Secret annotations such as ``tekton.dev/git-0`` name the hosts.
    """
    files: dict[str, str] = defaultdict(str)
    logins = secret_credentials(secrets)
    for secret in secrets:
        data = defaultdict(
            str,
            {key: base64.b64decode(text).decode(errors="replace") for key, text in (secret.get("data") or {}).items()},
        )
        for annotation, url in sorted((secret["metadata"].get("annotations") or {}).items()):
            use = (annotation.partition("-")[0], secret.get("type"))
            if use == ("tekton.dev/docker", _BASIC):
                logins[url] = Credentials(data["username"], data["password"])
            elif use == ("tekton.dev/git", _BASIC):
                scheme, _, place = url.rpartition("://")
                login = f"{quote(data['username'], safe='')}:{quote(data['password'], safe='')}"
                files[".git-credentials"] += f"{scheme or 'https'}://{login}@{place}\n"
                by_path = "\tuseHttpPath = true\n" if "/" in place.rstrip("/") else ""
                files[".gitconfig"] += f"[credential {json.dumps(url)}]\n\thelper = store\n{by_path}"
            elif use == ("tekton.dev/git", _SSH):
                (host, _, port), key = url.partition(":"), f".ssh/id_{secret['metadata']['name']}"
                files[key] = data["ssh-privatekey"]
                files[".ssh/config"] += (
                    f"Host {json.dumps(host)}\n\tPort {port if port.isdigit() else 22}\n\tIdentityFile ~/{key}\n"
                )
                if data["known_hosts"]:
                    files[".ssh/known_hosts"] += data["known_hosts"] + "\n"
    if logins:
        auths = {
            ("https://index.docker.io/v1/" if host == "docker.io" else host): _entry(one)
            for host, one in logins.items()
        }
        files[DOCKER_CONFIG] = json.dumps({"auths": auths})
    return dict(files)


def _entry(login: Credentials) -> dict[str, str]:
    fields = {
        "auth": login.basic.removeprefix("Basic "),
        "identitytoken": login.identity_token,
        "registrytoken": login.registry_token,
    }
    return {name: value for name, value in fields.items() if value}
