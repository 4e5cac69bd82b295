"""Changes that cut a recorded connection, beside their harmless twins."""

import pytest

from sextant._shared.kube.kinds.flows import Flow, FlowReport, Outcome, Peer, Unrecorded
from sextant._tools.plan import planner
from sextant._tools.plan.consequences.harm import in_use
from sextant._tools.plan.consequences.harm.comparison import Comparison
from tests.support.plans import deployment, manifest, service
from tests.unit.plan.test_plan_harm import state

WEB, DB = deployment("web"), deployment("db")
FRONT = service("db", ports=[{"port": 80, "protocol": "TCP"}])
CALLER = Peer("default", "Deployment", "web")
FLOWS = [
    Flow(CALLER, "10.96.0.2", 80, "TCP", Outcome.CONNECTED, 1, 0, destination=Peer("default", service="db")),
    Flow(CALLER, "192.0.2.1", 443, "TCP", Outcome.CONNECTED, 1, 0, "pay.test"),
    Flow(CALLER, "192.0.2.1", 25, "TCP", Outcome.REFUSED, 1, 0),
]
TO_PODS = {"to": [{"podSelector": {}}]}


def with_policy(direction, *rules):
    spec = {"policyTypes": [direction], direction.lower(): list(rules)}
    return [WEB, DB, FRONT, manifest("networking.k8s.io/v1", "NetworkPolicy", "p", spec=spec)]


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        ([WEB, DB], [("db:80", "the Service db is deleted", True)]),
        ([DB], []),
        ([WEB, FRONT], [("db:80", "no ready pod serves it", False)]),
        ([WEB, DB, service("db", ports=[{"port": 81}])], [("db:80", "the Service db no longer has this port", True)]),
        (with_policy("Ingress"), [("db:80", "the NetworkPolicy p does not allow it", True)]),
        (with_policy("Ingress", {"ports": [{"port": 80}]}), []),
        (with_policy("Egress", TO_PODS), [("pay.test:443", "the NetworkPolicy p does not allow it", False)]),
        (with_policy("Egress", TO_PODS, {"to": [{"ipBlock": {"cidr": "192.0.2.0/24"}}], "ports": [{"port": 443}]}), []),
    ],
)
def test_a_cut_connection_is_named_with_its_caller(after, expected):
    found = in_use.check(Comparison(state([WEB, DB, FRONT]), state(after), [], flows=FLOWS))
    assert [(one.entry.object.name, one.entry.message, one.is_certain) for one in found] == [
        ("web", f"its connection to {target} is in use, and is cut: {cause}", is_certain)
        for target, cause, is_certain in expected
    ]


@pytest.mark.parametrize(
    ("gaps", "expected"),
    [
        (
            [Unrecorded("a", "it is silent")],
            ["Some connections in use are unknown: node a is not recorded: it is silent."],
        ),
        ([Unrecorded("a", "recording is off", is_off=True)], []),
        ([], []),
    ],
)
async def test_flows_that_no_node_has_sent_are_not_taken_for_none(monkeypatch, gaps, expected):
    async def read_flows(_client):
        return FlowReport(unrecorded=tuple(gaps))

    monkeypatch.setattr(planner, "read_flows", read_flows)
    flows, caveats = await planner._recorded_flows(None)
    assert (flows, [caveat.text for caveat in caveats]) == ((), expected)
