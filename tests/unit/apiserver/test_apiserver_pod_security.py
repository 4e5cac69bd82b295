"""The levels of Pod Security, their versions and their words."""

import pytest

from sextant._systems.kubernetes.apiserver.podsecurity.admission import Standard

CONFINED = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
HOST_PATH = {"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}
SYSCTL = {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}}


@pytest.mark.parametrize(
    ("standard", "context", "spec", "details"),
    [
        ("restricted:latest", {}, {}, []),
        ("privileged:latest", {}, HOST_PATH, []),
        ("baseline:latest", {}, HOST_PATH, ['volume "v"']),
        ("restricted:latest", {}, HOST_PATH, ['volume "v" uses restricted volume type "hostPath"']),
        ("baseline:v1.31", {}, SYSCTL, ["net.ipv4.tcp_rmem"]),
        ("baseline:v1.32", {}, SYSCTL, []),
        ("restricted:latest", {"runAsUser": 0}, {"hostUsers": False}, []),
        ("restricted:v1.34", {"runAsUser": 0}, {"hostUsers": False}, ['container "c" must not set runAsUser=0']),
        ("restricted:latest", {"runAsNonRoot": None}, {"securityContext": {"runAsNonRoot": True}}, []),
        (
            "restricted:latest",
            {"runAsNonRoot": None},
            {},
            ['pod or container "c" must set securityContext.runAsNonRoot=true'],
        ),
        ("baseline:latest", {"privileged": True}, {}, ['container "c" must not set securityContext.privileged=true']),
    ],
)
@pytest.mark.parametrize("kind", ["containers", "ephemeralContainers"])
def test_what_a_standard_says(standard, context, spec, details, kind):
    pod = {"spec": {**spec, kind: [{"name": "c", "securityContext": CONFINED | context}]}}
    assert [one.detail for one in Standard(*standard.split(":")).violations(pod)] == details
