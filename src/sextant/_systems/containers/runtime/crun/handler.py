"""The ``crun`` handler. crun has runc's command line, but other defaults, which are changed to runc's here."""

from pathlib import Path
from typing import Any, Final

import orjson

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.containers.runtime.crun.devices import deny_console
from sextant._systems.containers.runtime.crun.mounts import require_mount_points, with_inherited_flags, with_propagation
from sextant._systems.containers.runtime.tasks.runc import Runc

_OWN_ANNOTATIONS: Final = ("run.oci.", "module.wasm.image/")
"""With these, a container would choose its own seccomp filter, groups or cgroup. runc ignores them."""
_TUN: Final = {"allow": True, "type": "c", "major": 10, "minor": 200, "access": "rwm"}
"""runc allows ``/dev/net/tun`` in every container, and crun 1.8 does not."""
_SET_SCORE: Final = "echo {score:d} >/proc/self/oom_score_adj || exit"
"""crun leaves an exec the score of its parent, the pod's monitor, which the OOM killer spares."""
_AVOID_NULL: Final = 'if [ /proc/self/fd/0 -ef /dev/null ]; then : | "$@"; exit; fi'
"""crun 1.8 gives an exec's standard input to the exec's user, even if that is the machine's ``/dev/null``."""


class Crun(Runc):
    """Runs containers with crun. They can still be stopped and removed after crun has been uninstalled."""

    def __init__(self, binary: str, root: Path, cgroups: CgroupTree) -> None:
        super().__init__(binary, root)
        self._cgroups = cgroups

    @property
    def is_installed(self) -> bool:
        return Path(self.binary).exists()

    def prepare(self, bundle: Path) -> None:
        file = bundle / "config.json"
        spec: dict[str, Any] = orjson.loads(file.read_bytes())
        annotations = spec.get("annotations") or {}
        spec["annotations"] = {key: value for key, value in annotations.items() if not key.startswith(_OWN_ANNOTATIONS)}
        spec["mounts"] = [with_propagation(with_inherited_flags(mount)) for mount in spec["mounts"]]
        require_mount_points(spec["mounts"])
        rules = spec["linux"].get("resources", {}).get("devices")
        if rules and not rules[0]["allow"] and _TUN not in rules:
            rules.append(_TUN)
        file.write_bytes(orjson.dumps(spec))

    async def start(self, container: str, bundle: Path) -> None:
        if not is_in_user_namespace():  # there, no device node can be made
            deny_console(orjson.loads((bundle / "config.json").read_bytes()), self._cgroups)
        await super().start(container, bundle)

    def exec_argv(self, container: str, process: Path, pid_file: Path, log: Path, console: Path | None) -> list[str]:
        argv = super().exec_argv(container, process, pid_file, log, console)
        spec = orjson.loads(process.read_bytes())
        steps = []
        if (score := spec.get("oomScoreAdj")) is not None:
            steps.append(_SET_SCORE.format(score=score))
        user = spec.get("user") or {}
        if user.get("uid") or user.get("gid"):
            steps.append(_AVOID_NULL)
        return ["/bin/sh", "-c", "\n".join([*steps, 'exec "$@"']), "sh", *argv]

    async def delete(self, container: str) -> None:
        if self.is_installed:
            await super().delete(container)
        else:
            self.discard(container)
