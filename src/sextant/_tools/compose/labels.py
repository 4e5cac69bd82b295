"""The labels of a project's containers, networks and volumes. Docker Compose sets those that have its name."""

# ruff: noqa: PLC0414 - those that the engine reads too are exported from here
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.compose_labels import ANONYMOUS_OF as ANONYMOUS_OF
from sextant._shared.kube.kinds.compose_labels import CONFIG_HASH as CONFIG_HASH
from sextant._shared.kube.kinds.compose_labels import CONTAINER_NAME as CONTAINER_NAME
from sextant._shared.kube.kinds.compose_labels import FOLDER_KEY as FOLDER_KEY
from sextant._shared.kube.kinds.compose_labels import IMAGE_ID as IMAGE_ID
from sextant._shared.kube.kinds.compose_labels import IMAGE_NAME as IMAGE_NAME
from sextant._shared.kube.kinds.compose_labels import NUMBER as NUMBER
from sextant._shared.kube.kinds.compose_labels import ONE_OFF as ONE_OFF
from sextant._shared.kube.kinds.compose_labels import PROJECT as PROJECT
from sextant._shared.kube.kinds.compose_labels import SERVICE as SERVICE
from sextant._shared.kube.kinds.compose_labels import SETTINGS_HASH as SETTINGS_HASH
from sextant._shared.kube.kinds.compose_labels import VOLUME as VOLUME
from sextant._shared.kube.kinds.compose_labels import WORKING_DIR as WORKING_DIR

WORKLOAD = "app.kubernetes.io/name"
CONFIG_FILES = "com.docker.compose.project.config_files"
VOLUME_NAME = "sextant.dev/compose-volume"
"""Compose's name for a volume."""
BUILDER = "com.docker.compose.image.builder"
DEPENDS_ON = "com.docker.compose.depends_on"
HOOK = "com.docker.compose.hook"
"""On the container in which Docker Compose runs a ``pre_start`` hook."""
NETWORK = "com.docker.compose.network"
REPLACE = "com.docker.compose.replace"
VERSION = "com.docker.compose.version"
UNNAMED = "com.docker.volume.anonymous"
"""The engine's label on a volume that it has named itself."""
SLUG = "com.docker.compose.slug"
IMPLIED_NETWORK = "sextant.dev/implied-network"
"""On an ``external`` network that was missing. It is removed with its last container."""
PRIVILEGED_HOOKS = "sextant.dev/privileged-hooks"
"""On a container: the digests of the hooks whose privileges were approved."""
APPROVED_HOOKS = "sextant.dev/approved-hooks"
"""On a container that needed an approval: the digests of the only hooks that may run with it."""
AUTO_REMOVE = "sextant.dev/auto-remove"
"""On a detached one-off's pod: the next command that finds it ended deletes it."""


def have_other_settings(live: JSONObject, planned: JSONObject) -> bool:
    """Whether a network or volume was made, by either Compose, from other settings than those of a planned body."""
    found = live["Labels"] or {}
    wanted = planned["Labels"]
    stored = found.get(SETTINGS_HASH) or found.get(CONFIG_HASH)
    return bool(stored) and stored not in (wanted[SETTINGS_HASH], wanted[CONFIG_HASH])


def served_workload(service: JSONObject) -> str:
    """Return the workload to which a generated Service leads."""
    return str((service["spec"].get("selector") or {}).get(WORKLOAD, ""))
