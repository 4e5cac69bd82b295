"""Names of kernel settings that a pod asks for."""

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies.podspec import check_pod_spec


def test_names_are_checked_and_told() -> None:
    names = ["foo-", "kernel.shmmax", "net/ipv4/tcp_syncookies", "bar..", "a" * 254, "", "kernel.shmmax"]
    spec = {
        "containers": [{"name": "c", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File"}],
        "restartPolicy": "Always",
        "dnsPolicy": "Default",
        "securityContext": {"sysctls": [{"name": name, "value": "1"} for name in names]},
    }
    errors = [str(one) for one in check_pod_spec(spec, Path("spec"))]
    assert len(errors) == 5
    text = (
        'spec.securityContext.sysctls[0].name: Invalid value: "foo-": must have at most 253 characters and match regex'
    )
    assert errors[0].startswith(text)
    assert 'sysctls[3].name: Invalid value: "bar.."' in errors[1]
    assert "sysctls[5].name: Required value" in errors[3]
    assert 'sysctls[6].name: Duplicate value: "kernel.shmmax"' in errors[4]
