"""Records the ports and addresses that stored objects claim, so that nodes go on honouring them.

That happens once per store, before the first request of a release that has the port policy, so nobody can gain an
exemption by creating or editing an object. See docs/format/control-plane.md.
"""

import logging
from typing import Final

from sextant.api import hostports
from sextant.api._workloads.templates import template_of
from sextant.apimachinery import meta
from sextant.apiserver.egress import WORKLOADS, create_config_map, stored_objects
from sextant.apiserver.server import ApiServer
from sextant.foundation.errors import SextantError
from sextant.store.engine import PutRequest, RangeRequest

RECORDED_KEY: Final = b"/sextant/port-exemptions-recorded"
"""The store key that marks the exemptions as recorded. It outlives the ConfigMap, whose deletion ends them."""

logger = logging.getLogger("sextant.apiserver")


async def record_port_exemptions(server: ApiServer) -> None:
    """Record the claims of stored Services and workloads. If the store rejects writes, the server starts anyway."""
    if (await server.engine.range(RangeRequest(RECORDED_KEY))).kvs:
        return
    services = await stored_objects(server, "", "services")
    claims = [claim for service in services for claim in hostports.service_claims(service)]
    for kind in (*WORKLOADS, ("", "replicationcontrollers")):
        for workload in await stored_objects(server, *kind):
            claims += hostports.pod_claims(meta.namespace(workload), template_of(workload).get("spec") or {})
    try:
        if claims:
            data = {hostports.EXEMPTIONS_KEY: "".join(sorted({f"{claim.record}\n" for claim in claims}))}
            await create_config_map(server, hostports.POLICY_NAMESPACE, hostports.EXEMPTIONS_NAME, data)
        await server.engine.put(PutRequest(RECORDED_KEY, b"1"))
    except SextantError as error:
        logger.warning("exemptions from the port policy are not recorded before the next start: %s", error)
