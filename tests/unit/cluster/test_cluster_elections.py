"""The systems that elect a leader on a shared store are told to, and may do so with their own rights."""

import pytest

from sextant._cluster.addons.admissionpolicy.factory import PoliciesConfig, PolicyServer
from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import LEASES
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

NO_PORTS = dict.fromkeys(("grpc_address", "secure_grpc_address", "monitoring_address", "https_address"), "")
CANDIDATES = {
    "mesh": lambda client, directory: Pilot(MeshConfig(directory=directory, leader_elect=True, **NO_PORTS), client),
    "pipelines": lambda client, _directory: Pipelines(client, PipelinesConfig(leader_elect=True)),
    "policies": lambda client, _directory: PolicyServer(client, PoliciesConfig(leader_elect=True)),
}


@pytest.mark.parametrize("system", [one for one in SYSTEMS if one.name in CANDIDATES], ids=lambda system: system.name)
async def test_a_system_takes_its_lease_and_gives_it_back(system, tmp_path):
    layout = Layout(tmp_path).create()
    assert "--leader-elect" not in system.arguments(layout)
    save_settings(layout, ClusterSettings(store="etcd://etcd.invalid:2379"))
    assert "--leader-elect" in system.arguments(layout)

    engine = local_engine(layout.store, SystemClock())
    api = CompleteApiServer(ServerConfig(edges=FeaturesConfig(system_roles={system.user: system.api_rules})), engine)

    async def held():
        leases = await client_for(api, "admin", ("system:masters",)).list(LEASES, "kube-system")
        return [lease["metadata"]["name"] for lease in leases["items"] if lease["spec"].get("holderIdentity")]

    async with running({"store": engine, "apiserver": api}, {"apiserver": ("store",)}):
        async with running({"system": CANDIDATES[system.name](client_for(api, system.user), tmp_path / "own")}):
            await becomes(held, [f"sextant-{system.name}"])
        assert await held() == []
