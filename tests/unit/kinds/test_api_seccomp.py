"""A seccomp profile names a file of the node: only one below the node's directory for them."""

import pytest

from sextant._shared.kube.kinds import strategies
from sextant._shared.kube.kinds.kinds import catalog


def problems(profile: dict, *, of_pod: bool) -> list[str]:
    container = {"name": "c", "image": "i", "terminationMessagePolicy": "File", "imagePullPolicy": "Always"}
    spec = {"containers": [container], "restartPolicy": "Always", "dnsPolicy": "Default"}
    (spec if of_pod else container)["securityContext"] = {"seccompProfile": profile}
    strategy = strategies.for_resource(catalog().by_gvr("", "v1", "pods"))
    found = strategy.validate({"metadata": {"name": "x", "namespace": "default"}, "spec": spec})
    return [str(error) for error in found if "seccomp" in error.field]


@pytest.mark.parametrize("of_pod", [True, False])
@pytest.mark.parametrize(
    ("profile", "text"),
    [
        ({"type": "Localhost", "localhostProfile": "/etc/shadow"}, "must be a relative path"),
        ({"type": "Localhost", "localhostProfile": "a/../../x"}, "must not contain '..'"),
        ({"type": "Localhost"}, "must be set when seccomp type is Localhost"),
        ({"type": "RuntimeDefault", "localhostProfile": "x"}, "can only be set when seccomp type is Localhost"),
        ({"type": "Other"}, "Unsupported value"),
        ({"type": "Localhost", "localhostProfile": "profiles/a..b.json"}, ""),
        ({"type": "RuntimeDefault"}, ""),
    ],
)
def test_seccomp_profiles(profile: dict, text: str, of_pod: bool):
    found = problems(profile, of_pod=of_pod)
    assert len(found) == bool(text)
    assert all(text in one for one in found)
