"""What connects pods: the plug-in type ``network``."""

from pathlib import Path
from typing import Protocol

from sextant.foundation.jsonio import JSONObject


class PodNetwork(Protocol):
    """Pods are named by their sandboxes' ids."""

    masquerade_problem: str

    @property
    def problem(self) -> str:
        """Why no pod can be attached now, "" if one can."""
        ...

    def restore(self, pod: str, address: str, ports: list[JSONObject]) -> None:
        """Learn, before ``start``, of a pod that an earlier process attached."""
        ...

    async def start(self) -> None: ...

    async def set_pod_cidr(self, cidr: str) -> None: ...

    async def attach(self, pod: str, netns: Path, ports: list[JSONObject], config: JSONObject | None = None) -> str:
        """Connect the namespace of the sandbox that ``config`` describes; returns its address."""
        ...

    async def detach(self, pod: str) -> None:
        """May be repeated, and follows an ``attach`` that failed too."""
        ...

    def pods(self) -> set[str]:
        """Those that hold something, across restarts."""
        ...

    async def remove(self) -> None:
        """Take away what all pods shared."""
        ...
