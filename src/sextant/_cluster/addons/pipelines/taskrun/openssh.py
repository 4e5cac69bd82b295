"""Leads OpenSSH to the keys in a step that has no wrapper to copy them to its home.

Neither the step's user nor its home is known, so the settings are system-wide. The files of a Secret belong to root,
and ssh refuses a user's own key if others can read it. Root therefore gets a second, private copy of each key.
"""

import re
from pathlib import PurePosixPath

from sextant._cluster.addons.pipelines.taskrun.steps import CREDENTIALS
from sextant._shared.foundation.formats.jsonio import JSONObject

USER_CONFIG = ".ssh/config"
SYSTEM_CONFIG = "/etc/ssh/ssh_config.d/tekton.conf"
_HOST = re.compile(r"Host (?P<host>.*)\n\tPort (?P<port>.*)\n\tIdentityFile ~/(?P<key>.*)\n")
_FOR_ROOT = ".root"
_DEFAULT_KEYS = "".join(f"\tIdentityFile ~/.ssh/id_{kind}\n" for kind in ("rsa", "ecdsa", "ed25519"))
"""ssh tries these by itself only while no key is named."""


def system_config(user_config: str) -> str:
    """Return the text of ``SYSTEM_CONFIG``. A user's own settings come before it."""
    text = f"GlobalKnownHostsFile /etc/ssh/ssh_known_hosts {CREDENTIALS}/.ssh/known_hosts\n"
    for entry in _HOST.finditer(user_config):
        text += f"Host {entry['host']}\n\tPort {entry['port']}\n"
        for condition, folder in (("localuser", f"{CREDENTIALS}/{_FOR_ROOT}"), ("!localuser", CREDENTIALS)):
            text += f"Match originalhost {entry['host']} {condition} root\n\tIdentityFile {folder}/{entry['key']}\n"
        text += f"Host {entry['host']}\n{_DEFAULT_KEYS}"
    return text


def private_copies(items: list[JSONObject]) -> list[JSONObject]:
    """Return root's copies of the keys among the ``items`` of a Secret volume."""
    keys = (item for item in items if item["path"].startswith(".ssh/id_"))
    return [key | {"path": f"{_FOR_ROOT}/{key['path']}", "mode": 0o400} for key in keys]


def covers_system_config(mounts: list[JSONObject]) -> bool:
    """Whether a container has a volume of its own at or above ``SYSTEM_CONFIG``."""
    return any(PurePosixPath(SYSTEM_CONFIG).is_relative_to(mount["mountPath"]) for mount in mounts)
