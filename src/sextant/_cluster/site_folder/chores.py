"""The background tasks that follow the site's folders. A folder's code is loaded only once that folder exists."""

from collections.abc import Mapping
from typing import Any

from sextant._cluster.layout import Layout
from sextant._cluster.site_folder.folders import IMAGES, MANIFESTS, Sync, follow_folder
from sextant._shared.foundation.clock import SystemClock


async def apply_manifests(layout: Layout, machine: str, components: Mapping[str, Any]) -> None:
    """Follow ``manifests/``, in the process of the control plane on ``machine``."""

    def create() -> Sync:
        from sextant._cluster.site_folder.applier import FIELD_MANAGER, ManifestApplier
        from sextant._shared.kube.client.endpoint import client_for

        client = client_for(components["apiserver"], "system:manifests", ("system:masters",), user_agent=FIELD_MANAGER)
        return ManifestApplier(client, layout.root / MANIFESTS, machine).sync

    await follow_folder(layout, MANIFESTS, create, SystemClock())


async def load_images(layout: Layout, _components: Mapping[str, Any]) -> None:
    """Follow ``images/``, in the node's process."""

    def create() -> Sync:
        from sextant._cluster.images import NodeImageStore
        from sextant._cluster.site_folder.image_loader import ImageLoader

        return ImageLoader(layout, NodeImageStore(layout).call, SystemClock()).sync

    await follow_folder(layout, IMAGES, create, SystemClock())
