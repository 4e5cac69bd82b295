"""Allocation of host UID and GID ranges for the user namespaces of pods with ``hostUsers: false``.

Upstream counterpart: kubelet's ``userns`` manager.
"""

import itertools
from pathlib import Path

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.volumes.secret_storage import needs_host_ids

LENGTH = 65536
FIRST = 1 << 30  # far above what /etc/subuid gives to users


class UserNamespaces:
    """Allocates user namespace id ranges.

    Each is stored, in the kubelet's format, in the pod's directory below ``root``.
    """

    def __init__(self, root: Path) -> None:
        self._root = root

    def applied(self, pod: JSONObject, config: JSONObject) -> JSONObject:
        """Add the pod's user namespace, if any, to a CRI sandbox or container ``config``; return the config."""
        if pod["spec"].get("hostUsers") is False:
            maps = self._mappings(pod["metadata"]["uid"])
            options = {"mode": "POD", "uids": maps["uidMappings"], "gids": maps["gidMappings"]}
            config["linux"]["securityContext"]["namespaceOptions"]["usernsOptions"] = options
            for mount in config.get("mounts", ()):
                if not (needs_host_ids(pod) and self._has_host_ids(pod["metadata"]["uid"], mount)):
                    mount.update(maps)
        return config

    def root_id(self, uid: str) -> int:
        """Return the host's user and group id of a pod's root."""
        return int(self._mappings(uid)["uidMappings"][0]["hostId"])

    def _has_host_ids(self, uid: str, mount: JSONObject) -> bool:
        """Whether a CRI mount is of a volume that the agent has given to the pod's range, or of a subPath of one."""
        path = Path(mount.get("hostPath", ""))
        return path.is_relative_to(self._root / uid) and 0 <= path.stat().st_uid - self.root_id(uid) < LENGTH

    def _mappings(self, uid: str) -> JSONObject:
        file = self._root / uid / "userns"
        if not presence.exists(file):
            others = filter(presence.exists, (pod / "userns" for pod in presence.entries(self._root)))
            taken = {orjson.loads(path.read_bytes())["uidMappings"][0]["hostId"] for path in others}
            first = next(first_id for first_id in itertools.count(FIRST, LENGTH) if first_id not in taken)
            ranges = [{"hostId": first, "containerId": 0, "length": LENGTH}]
            file.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(file, orjson.dumps({"uidMappings": ranges, "gidMappings": ranges}))
        return dict(orjson.loads(file.read_bytes()))
