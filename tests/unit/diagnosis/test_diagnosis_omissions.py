"""What findings leave out: simple passwords, and pulls that no pod waits for."""

import pytest

from sextant._shared.foundation.tracing import OBJECT_UID
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.masking import without_secrets
from sextant._tools.diagnosis.rules import failing_span
from sextant._tools.diagnosis.snapshot import FailingSpan, Snapshot


def pod(state=None, **variables):
    env = [{"name": name, "value": value} for name, value in variables.items()]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "namespace": "default", "uid": "u"},
        "spec": {"containers": [{"name": "web", "image": "x", "env": env}]},
        "status": {"containerStatuses": [{"name": "web", "state": state or {}}]},
    }


@pytest.mark.parametrize(
    ("password", "shown"),
    [
        ("swordfish", "login with *** failed"),
        ("cat", "authentication with '***' failed in /bin/cat, cat.py: ***."),
        ("1234", "got *** after 12345 ms"),
        ("postgres", "postgres refuses user postgres with password '***'"),
        ("shop", "database shop refuses password ***"),
        ("password", "password authentication failed"),
        ("yes", "it says yes"),
    ],
)
def test_a_simple_password_is_masked_where_it_can_mean_nothing_else(password, shown):
    logged = shown.replace("***", password)
    for quoted in (pod(DB_PASSWORD=password, DB_NAME="shop"), pod(DB_URL=f"pg://u:{password}@db/shop")):
        ref = ObjectRef.of(quoted)
        finding = without_secrets(
            Snapshot(0, {"Pod": [quoted]}), Finding(ref, logged, "", (Evidence("log", logged, ref),))
        )
        assert finding.cause == finding.evidence[0].text == shown


@pytest.mark.parametrize(
    ("pods", "count"), [([pod({"waiting": {"reason": "ImagePullBackOff"}})], 1), ([pod({"running": {}})], 0), ([], 0)]
)
def test_a_failed_pull_counts_only_while_its_pod_lacks_the_image(pods, count):
    span = FailingSpan("t", "kubelet", "PullImage x", "not found", {OBJECT_UID: "u"}, {"service.name": "kubelet"})
    assert len(list(failing_span.check(Snapshot(0, {"Pod": pods}, spans=[span])))) == count
