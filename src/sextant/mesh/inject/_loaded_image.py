"""The default proxy image is in no registry, so the mesh injects the version that is loaded on the nodes."""

from dataclasses import replace
from typing import Final

from sextant.mesh.inject.pods import DEFAULT_IMAGE, InjectionConfig
from sextant.mesh.model.push_context import World

_COMPATIBLE: Final = (DEFAULT_IMAGE, "sextant.local/proxy:0.2.0", "sextant.local/proxy:0.1.0")
"""The images with this release's version of Envoy, newest first."""


def with_loaded_image(world: World, installation: InjectionConfig) -> InjectionConfig:
    """Replace the default image by the compatible one that most nodes report; among equals, by the newest."""
    if installation.image != DEFAULT_IMAGE:
        return installation
    loaded = [image for node in world.all("Node") for image in node.spec.get("proxyImages", ())]
    return replace(installation, image=max(_COMPATIBLE, key=loaded.count))
