"""The machine-wide registry logins: Docker's ``config.json`` in the node's directory.

Upstream counterpart: the default provider of kubelet's ``credentialprovider``.
"""

import logging
from pathlib import Path

import msgspec

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.documents import decode

logger = logging.getLogger("sextant.node.images")


class _DockerConfig(msgspec.Struct, rename="camel"):
    auths: dict[str, JSONObject] | None = None
    creds_store: str | None = None
    cred_helpers: dict[str, str] | None = None


def read_logins(file: Path) -> dict[str, JSONObject]:
    """Return the ``auths`` of ``file``. A missing file has none, and a malformed one is a warning.

    Raises:
        ConfigError: it cannot be read, or is a link that leads nowhere.

    """
    if (data := presence.read_settings(file)) is None:
        return {}
    try:
        config = decode(data, _DockerConfig, str(file))
    except ImageError as problem:
        logger.warning("the machine's registry logins are not used: %s", problem)
        return {}
    if config.creds_store or config.cred_helpers:
        logger.warning("%s names credential helpers, which the node does not call: only its auths are used", file)
    return config.auths or {}
