"""Settings of a pod that would leave it less confined than it says."""

import pytest

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies.podspec import check_pod_spec

MOUNT = {"name": "v", "mountPath": "/v"}
SHARED = {"volumeMounts": [{**MOUNT, "mountPropagation": "Bidirectional"}]}
UNMASKED = {"securityContext": {"procMount": "Unmasked"}}
FROM_FILE = {"env": [{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "f", "key": "A"}}}]}


@pytest.mark.parametrize(
    ("container", "pod", "message"),
    [
        (UNMASKED, {}, "`hostUsers` must be false"),
        (UNMASKED, {"hostUsers": False}, ""),
        ({}, {"hostUsers": False, "hostPID": True}, "spec.HostPID: Forbidden"),
        (SHARED, {}, "only to privileged containers"),
        ({**SHARED, "securityContext": {"privileged": True}}, {}, ""),
        ({"volumeMounts": [{**MOUNT, "recursiveReadOnly": "Enabled"}]}, {}, "when readOnly is true"),
        ({"securityContext": {"appArmorProfile": {"type": "runtimedefault"}}}, {}, "Unsupported value"),
        ({}, {"securityContext": {"appArmorProfile": {"type": "Localhost"}}}, "localhostProfile: Required"),
        (FROM_FILE, {}, ""),
        (FROM_FILE, {"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]}, "must be of type emptyDir"),
    ],
)
def test_what_is_refused(container: dict, pod: dict, message: str) -> None:
    plain = {"name": "c", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File"}
    spec = {"restartPolicy": "Always", "dnsPolicy": "Default", "volumes": [{"name": "v", "emptyDir": {}}], **pod}
    errors = check_pod_spec({**spec, "containers": [plain | container]}, Path("spec"))
    assert [message in str(one) for one in errors] == ([True] if message else []), errors
