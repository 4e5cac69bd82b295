"""The ``network`` plug-in interface for pod networking."""

from pathlib import Path
from typing import Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject


class PodNetwork(Protocol):
    """A pod network. Pods are identified by sandbox id."""

    masquerade_problem: str

    @property
    def problem(self) -> str:
        """Why the network is not ready, or "" if it is."""
        ...

    def restore(self, pod: str, address: str, ports: list[JSONObject]) -> None:
        """Recover a pod that was attached before a runtime restart. Called before ``start``.

        ``pod`` is the sandbox id, ``address`` its IP, and ``ports`` its CRI port mappings.
        """
        ...

    async def start(self) -> None: ...

    async def set_pod_cidr(self, cidr: str) -> None: ...

    async def attach(self, pod: str, netns: Path, ports: list[JSONObject], config: JSONObject | None = None) -> str:
        """Connect the network namespace ``netns`` of the sandbox ``pod`` to the pod network, and return its IP.

        ``ports`` are the sandbox's CRI port mappings, and ``config`` is its PodSandboxConfig.
        """
        ...

    async def detach(self, pod: str) -> None:
        """Disconnect a pod. Idempotent, and also called after a failed ``attach``."""
        ...

    def pods(self) -> set[str]:
        """Return the pods that hold network resources, including those from before a restart."""
        ...

    async def remove(self) -> None:
        """Tear down the network resources that all pods share."""
        ...
