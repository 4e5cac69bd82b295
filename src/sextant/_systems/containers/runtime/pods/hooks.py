"""Lets code in the runtime's process take part in the start of its own pods. Upstream counterpart: containerd's NRI.

Hooks are registered for one pod, by its namespace and name, before that pod exists. Nothing in a pod can select them.
The annotation ``NEEDS_HOOKS`` only keeps a pod from starting without them, as it would after a crash or a restore.
"""

from typing import Any, Protocol

from sextant._shared.cri.annotations import NEEDS_HOOKS
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.pods.kept_user_choice import Shares
from sextant._systems.containers.runtime.pods.state import Container, Sandbox


class PodHooks(Protocol):
    """The steps in the start of a pod with one container, in their order. A ``CRIError`` fails the runtime's call."""

    async def admit(self, sandbox: Sandbox) -> None:
        """Refuse a pod that only has the expected one's name."""
        ...

    async def set_up_network(self, sandbox: Sandbox) -> str:
        """Take the place of the pod network, and return the pod's address, if any."""
        ...

    async def configure(self, container: Container) -> None:
        """Change a new container's record, before it gets its writable layer."""
        ...

    async def adjust(self, spec: dict[str, Any]) -> None:
        """Change its OCI spec."""
        ...

    async def shares(self) -> Shares:
        """Say what it shares, from which a rootless node chooses its kept user."""
        ...

    async def before_start(self, container: Container) -> None:
        """Act while its process exists but does not run yet."""
        ...

    def started(self) -> None: ...

    def failed(self, error: BaseException) -> None:
        """Note that the runtime has rolled one of the steps back."""
        ...


class HookRegistry(dict[tuple[str, str], PodHooks]):
    """The hooks by the namespace and name of their pod."""

    def find(self, sandbox: Sandbox) -> PodHooks | None:
        """Return a sandbox's hooks, or None if it needs none."""
        owner = (sandbox.config.get("annotations") or {}).get(NEEDS_HOOKS)
        hooks = self.get((sandbox.metadata.get("namespace", ""), sandbox.metadata.get("name", "")))
        if owner is not None and hooks is None:
            raise FailedPreconditionError(f"only {owner} can start this pod")
        return hooks
