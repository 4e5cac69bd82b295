"""Describes a proxy that gets no answer from its upstream, and the workloads that its log shows it to call."""

import re
from collections.abc import Sequence

from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.deploying.ports import Endpoint
from sextant._tools.project.deploying.rollout import Rollout

_ADDRESS = re.compile(r"([\w.-]+):([0-9]{1,5})\b")


async def explain_missing_upstream(
    client: RestClient, rollout: Rollout, endpoint: Endpoint, applied: Sequence[Applied]
) -> str:
    """Return the failure of an endpoint that answers 502, 503 or 504. It ends with each upstream that is known."""
    observed = await rollout.observe(endpoint.name)
    verdict = "it is unavailable, or has" if endpoint.gateway_status == 503 else "it has"
    answer = f"{endpoint.name} answers {endpoint.gateway_status} at {endpoint.url}"
    lines = [f"{answer}: {verdict} no answer from the server behind it{observed}"]
    called = dict(_ADDRESS.findall(observed.partition("\n")[2]))
    others = {one.name: one for one in applied if pod_template(one.obj) and one.name != endpoint.name}
    if called:
        for name, change in others.items():
            selection = (one for one in applied if one.resource == SERVICES and one.name == name)
            services = [await client.get(SERVICES, name, one.namespace) for one in selection]
            hosts = [name, *(service["spec"].get("clusterIP") for service in services)]
            hosts += [(pod.get("status") or {}).get("podIP") for pod in await rollout.pods_of(change.obj)]
            if port := next((called[host] for host in hosts if host in called), ""):
                lines.append(
                    f"the log of {endpoint.name} names the upstream {name}:{port}{await rollout.observe(name)}"
                )
    return "\n".join(lines)
