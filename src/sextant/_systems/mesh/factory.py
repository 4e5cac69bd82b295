"""The factory of the mesh's control plane."""

import runpy
from typing import TYPE_CHECKING, Final

from sextant._shared.foundation.component import Component
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config, load_file
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.standby import Standby, can_stand_by

if TYPE_CHECKING:
    from sextant._systems.mesh.model import patches
    from sextant._systems.mesh.server import pilot
else:
    patches = DeferredModule("sextant._systems.mesh.model.patches")
    pilot = DeferredModule("sextant._systems.mesh.server.pilot")

PATCH_KIND: Final = "xds_patch"


def load_patch(name: str) -> patches.Patch:
    """Load a Python patch for Envoy configuration, by entry point name or from ``FILE.py:CLASS``."""
    file, _, attribute = name.rpartition(":")
    if file:
        patch = runpy.run_path(file).get(attribute, object)()
    else:
        registry = Registry()
        registry.load_entry_points()
        factory = registry.get(PATCH_KIND, name)
        patch = factory.create(factory.default_config(), {})
    if not isinstance(patch, patches.Patch):
        raise ConfigError(f"{name} is not a subclass of sextant.mesh.Patch")
    return patch


def create(config: MeshConfig, _deps: Deps) -> Component:
    """Run the mesh control plane, which serves xDS, certificates, sidecar injection and validation."""
    patches = [load_patch(name) for name in config.patch]
    client = None
    if config.kubeconfig or not config.config_dir:
        access = load_file(config.kubeconfig).client_config() if config.kubeconfig else load_client_config()
        client = connect(access, user_agent="sextant-mesh", multiplexes=True)
        if can_stand_by(config):
            return Standby(config, client)
    return pilot.Pilot(config, client, patches)


FACTORY: Final[Factory[MeshConfig, Component]] = Factory("system", "mesh", MeshConfig, create)
