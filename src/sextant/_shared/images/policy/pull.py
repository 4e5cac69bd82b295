"""The runtime's ``policy`` image verifier, which enforces image policies at pull time."""

import asyncio
import logging
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.images.oci.manifest import Descriptor
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.policy.model import Policy, load_policies
from sextant._shared.images.policy.verifier import verify_image
from sextant._shared.images.remote.repository import Fetcher

CLUSTER_FILE = "image-policies.json"
"""The file in the data directory that holds the cluster's policies; absent if there are none."""

logger = logging.getLogger("sextant.images.policy")


@dataclass(frozen=True, slots=True)
class PullConfig:
    """Verifier settings. ``file`` adds policies to the cluster's; pulls fail while it is unreadable."""

    file: str = ""


@dataclass(frozen=True, slots=True)
class PolicyVerifier:
    """An image verifier that reloads its policy files on each pull."""

    config: PullConfig
    cluster_file: Path

    @property
    def is_idle(self) -> bool:
        return not self.config.file and presence.is_absent(self.cluster_file)

    async def verify(self, reference: Reference, descriptor: Descriptor, fetcher: Fetcher) -> None:
        verdict = await verify_image(
            reference.with_digest(descriptor.digest), fetcher, await asyncio.to_thread(self._policies)
        )
        for warning in verdict.warnings:
            logger.warning("%s", warning)

    def _policies(self) -> list[Policy]:
        own = load_policies(Path(self.config.file)) if self.config.file else []
        return own + ([] if presence.is_absent(self.cluster_file) else load_policies(self.cluster_file))


def create(config: PullConfig, requires: Deps) -> PolicyVerifier:
    return PolicyVerifier(config, requires["context"].config.data_dir / CLUSTER_FILE)


FACTORY = Factory("runtime.image-verifier", "policy", PullConfig, create)
