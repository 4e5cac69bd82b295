"""The factory of the mesh's control plane."""

import runpy
from typing import Final

from sextant.client.endpoint import connect
from sextant.client.kubeconfig import load_client_config, load_file
from sextant.foundation.config import ConfigError
from sextant.foundation.registry import Deps, Factory, Registry
from sextant.mesh.model.patches import Patch
from sextant.mesh.server.config import MeshConfig
from sextant.mesh.server.pilot import Pilot

PATCH_KIND: Final = "xds_patch"


def load_patch(name: str) -> Patch:
    """Load a Python patch for Envoy configuration, by entry point name or from ``FILE.py:CLASS``."""
    file, _, attribute = name.rpartition(":")
    if file:
        patch = runpy.run_path(file).get(attribute, object)()
    else:
        registry = Registry()
        registry.load_entry_points()
        factory = registry.get(PATCH_KIND, name)
        patch = factory.create(factory.default_config(), {})
    if not isinstance(patch, Patch):
        raise ConfigError(f"{name} is not a subclass of sextant.mesh.Patch")
    return patch


def create(config: MeshConfig, _deps: Deps) -> Pilot:
    """Create the mesh control plane, which serves xDS, certificates, sidecar injection and validation."""
    patches = [load_patch(name) for name in config.patch]
    if config.config_dir and not config.kubeconfig:
        return Pilot(config, None, patches)
    access = load_file(config.kubeconfig).client_config() if config.kubeconfig else load_client_config()
    return Pilot(config, connect(access, user_agent="sextant-mesh", multiplexes=True), patches)


FACTORY: Final[Factory[MeshConfig, Pilot]] = Factory("system", "mesh", MeshConfig, create)
