"""Common expressions cost no more than in the real kube-apiserver.

Those that are known to cost more are named in docs/reference/apiserver.md.
"""

import pytest

from sextant._shared.kube.apimachinery.cel import Budget, compile_expression
from sextant._shared.kube.apimachinery.cel.evaluation import PER_CALL
from sextant._shared.kube.apimachinery.cel.types import DYN
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.apiservers import CLOCK
from tests.support.peers import find_peer, needs_peer

APISERVER = find_peer("kube-apiserver")
LABELS = {f"key-{number:016}": "value" for number in range(20)}
ROOM = 20_000
# Costs all of the limit but about ROOM, and 1 more for every ten characters of the padding.
BALLAST = "object.data.text.contains(object.data.text) && object.data.padding == object.data.padding"
SOURCES = [
    one.replace("$", "object.metadata.labels")
    for one in (
        "true",
        "$.all(a, true)",
        "$.all(a, b, a != b)",
        "!$.exists(a, a == 'x')",
        "!$.exists(a, b, false)",
        "$.all(a, $.exists_one(b, a == b))",
        "$.all(a, string(a) + string(a) >= string(a))",
        "$.filter(a, a.size() > 99).size() == 0",
        "$.map(a, a).size() > 0",
        "$.map(a, 1).size() > 0",
        "$.map(a, $[a]).size() > 0",
        "$.map(a, [1]).size() > 0",
        "$.transformList(a, b, b).size() > 0",
        "$.transformMap(a, b, b).size() > 0",
        "$.all(a, !(a in ['x', 'y', 'z']))",
        "$.all(a, a in $.map(b, b))",
        "$.all(a, $[a] == 'value')",
        "$.all(a, has($) && $[?a].orValue(a) != '')",
        "$.all(a, (a == '' ? a : $[a]) != 'x')",
        "$.all(a, a.startsWith('key-000000') && a.contains('y') && a.matches('^key'))",
        "$.all(a, a.lowerAscii().split('-').size() == 2)",
    )
]


async def is_taken(client, name, padding):
    body = {"metadata": {"name": name, "labels": LABELS}, "data": {"text": "a" * 9900, "padding": "a" * 10 * padding}}
    try:
        await client.call("POST", "/api/v1/namespaces/default/configmaps?dryRun=All", body=body)
    except StatusError as error:
        if "cost limit exceeded" not in str(error):
            raise
        return False
    return True


async def enforce(client, name, source):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}
    policy = {
        "matchConstraints": {"resourceRules": [{**rule, "resourceNames": [name]}]},
        "validations": [{"expression": f"{BALLAST} && {source}"}],
    }
    for plural, spec in (("policies", policy), ("policybindings", {"policyName": name, "validationActions": ["Deny"]})):
        path = f"/apis/admissionregistration.k8s.io/v1/validatingadmission{plural}"
        await client.call("POST", path, body={"metadata": {"name": name}, "spec": spec})


async def room_left(client, name):
    while await is_taken(client, name, ROOM):
        await CLOCK.sleep(0.2)
    low, high = 0, ROOM
    while high - low > 1:
        middle = (low + high) // 2
        low, high = (middle, high) if await is_taken(client, name, middle) else (low, middle)
    return low


@needs_peer("kube-apiserver")
@pytest.mark.timeout(600)
@pytest.mark.long
async def test_nothing_is_dearer(tmp_path):
    async with started(Commands([APISERVER], SEXTANT.etcd), tmp_path) as theirs:
        for number, source in enumerate(SOURCES):
            await enforce(theirs.client, f"p{number}", source)
        rooms = [await room_left(theirs.client, f"p{number}") for number in range(len(SOURCES))]
    dearer = []
    for source, room in zip(SOURCES, rooms, strict=True):
        budget = Budget()
        assert compile_expression(source, {"object": DYN}).evaluate(
            {"object": {"metadata": {"labels": LABELS}}}, budget
        )
        if PER_CALL - budget.left > rooms[0] - room:
            dearer.append(f"{source}: {PER_CALL - budget.left}, upstream {rooms[0] - room}")
    assert not dearer, "\n".join(dearer)
