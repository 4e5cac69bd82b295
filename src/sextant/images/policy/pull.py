"""Policies at pull: the runtime's image verifier ``policy``."""

import asyncio
import logging
from dataclasses import dataclass
from pathlib import Path

from sextant.foundation.registry import Deps, Factory
from sextant.images.oci.manifest import Descriptor
from sextant.images.oci.reference import Reference
from sextant.images.policy.model import Policy, load_policies
from sextant.images.policy.verifier import verify_image
from sextant.images.remote.repository import Fetcher

CLUSTER_FILE = "image-policies.json"
"""In the data directory: the cluster's policies, while it has any."""

logger = logging.getLogger("sextant.images.policy")


@dataclass(frozen=True, slots=True)
class PullConfig:
    """``file`` holds policies beside those of the cluster; while it cannot be read, nothing is pulled."""

    file: str = ""


@dataclass(frozen=True, slots=True)
class PolicyVerifier:
    """Reads its files at each pull."""

    config: PullConfig
    cluster_file: Path

    @property
    def is_idle(self) -> bool:
        return not (self.config.file or self.cluster_file.exists())

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        verdict = await verify_image(
            reference.with_digest(descriptor.digest), fetcher, await asyncio.to_thread(self._policies)
        )
        for warning in verdict.warnings:
            logger.warning("%s", warning)

    def _policies(self) -> list[Policy]:
        own = load_policies(Path(self.config.file)) if self.config.file else []
        return own + (load_policies(self.cluster_file) if self.cluster_file.exists() else [])


def create(config: PullConfig, requires: Deps) -> PolicyVerifier:
    return PolicyVerifier(config, requires["context"].config.data_dir / CLUSTER_FILE)


FACTORY = Factory("runtime.image-verifier", "policy", PullConfig, create)
