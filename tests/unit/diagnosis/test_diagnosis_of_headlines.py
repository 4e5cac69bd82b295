"""The headline is the most specific fact that the cluster shows, and an unused port is no fault."""

from dataclasses import replace

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, FieldChange
from sextant._tools.diagnosis import log_reader
from sextant._tools.diagnosis.engine import diagnose, notes
from tests.support.applications import ingress, service
from tests.unit.diagnosis.test_diagnosis_of_causes import MOUNTED, POD
from tests.unit.diagnosis.test_diagnosis_of_running_applications import access, every, running, text_of, thrice
from tests.unit.diagnosis.test_diagnosis_rules import NOW, app, crash, env, settings, snapshot

TWO_PORTS = [{"port": 80, "targetPort": 8080}, {"port": 81, "targetPort": 8081}]
FRAMES = 'Traceback (most recent call last):\n  File "/app/main.py", line 9, in run\n    work()\n'


def replica(name, parts):
    _, pod, tail = parts
    return [pod | {"metadata": pod["metadata"] | {"name": name}}, replace(tail, pod=replace(tail.pod, name=name))]


def test_a_closed_port_beside_an_open_one_matters_only_if_it_is_used():
    def is_reported(closed, *more):
        ports = {(POD, port): "closed" if port == closed else "open" for port in (8080, 8081)}
        state = replace(snapshot(app(), service(ports=TWO_PORTS), *more), ports=ports)
        return any(finding.rule == "service-port" for finding in diagnose(state))

    caller = app("client", env=env(API_URL="http://web:81"))
    assert not is_reported(8081)
    assert [is_reported(8080), is_reported(8081, ingress(port=81)), is_reported(8081, caller)] == [True] * 3


def test_an_idle_gateway_is_healthy():
    state = snapshot(app("istio-ingressgateway"), service("istio-ingressgateway", ports=TWO_PORTS))
    pod = replace(POD, name="istio-ingressgateway-0")
    state = replace(state, ports={(pod, 8080): "closed", (pod, 8081): "closed"})
    assert (diagnose(state), notes(state)) == ([], [])


@pytest.mark.parametrize(("bound", "count"), [([], 0), ([5672, 8080], 0), ([5672], 1)])
def test_an_undeclared_port_is_no_fault_in_itself(bound, count):
    state = snapshot(app(ports=[{"containerPort": 5672}]), service())
    assert len(diagnose(replace(state, sockets={POD: [("::", port) for port in bound]}))) == count


def test_lines_lose_their_colours():
    lines = log_reader._timed_lines(b"2027-01-15T08:00:00Z \x1b[32mstarted\x1b[0m\n", NOW)
    assert [text for _, text in lines] == ["started"]


@pytest.mark.parametrize(
    ("other", "expected"), [(200, "replicas answer this route differently"), (401, "No rule knows more")]
)
def test_a_refusal_is_not_blamed_on_clients(other, expected):
    first, second = (running(every(9, access("/me", status))) for status in (other, 401))
    (finding,) = diagnose(snapshot(first, replica("web-1", second), service()), "http://web.shop.svc/me")
    assert expected in finding.next_step


def test_a_mount_over_the_command_is_the_headline():
    parts = crash(**MOUNTED)
    message = 'exec: "/etc/app/run.sh": stat /etc/app/run.sh: no such file or directory'
    parts[1]["status"]["containerStatuses"][0]["state"] = {"terminated": {"reason": "StartError", "message": message}}
    (finding,) = diagnose(snapshot(settings(level="1"), parts))
    assert "is not found: volume files is mounted at /etc/app" in finding.cause
    assert "which has level" in text_of([finding])


def test_the_old_pod_on_the_claim_is_named_for_a_lock():
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    spec = {"pod": {"volumes": volumes}, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    log = (
        "NotOpenError: Database failed to open",
        "  cause: [Error: lock /data/LOCK: Resource temporarily unavailable] {",
    )
    findings = diagnose(snapshot(crash(*log, **spec), replica("web-old", app(**spec))))
    (finding,) = (one for one in findings if one.rule == "crash" and not one.caused_by)
    assert "pod web-old runs on the same files" in finding.cause
    assert "Recreate" in finding.next_step


@pytest.mark.parametrize(
    ("log", "cause", "step"),
    [
        (
            f"[CRITICAL] WORKER TIMEOUT (pid:6)\n[ERROR] Error handling request\n{FRAMES}SystemExit: 1",
            "TIMEOUT",
            "30 s",
        ),
        (f"ERROR:    {FRAMES}OSError: no luck", "OSError: no luck", "logs"),
        ("ERROR could not remove it: Authentication required.", "Authentication required", "gets none"),
        ('ERROR could not resize shared memory segment "/a": No space left on device', "shared", "medium: Memory"),
    ],
)
def test_the_reason_goes_before_its_consequence(log, cause, step):
    (finding,) = diagnose(snapshot(running(thrice(f"{log}\n{access('/a', 500)}"))))
    assert (cause in finding.cause, step in finding.next_step) == (True, True)


def test_a_crash_is_named_after_the_error_before_a_vague_one():
    (finding,) = diagnose(snapshot(crash("ERROR: invalid region 'x'", "ERROR: Application startup failed")))
    assert finding.cause.endswith("invalid region 'x'")


@pytest.mark.parametrize(("more", "is_shown"), [((), False), ((FieldChange("spec.template.spec.x", "add"),), True)])
def test_the_removal_of_instrumentation_is_no_suspect(more, is_shown):
    fields = (
        FieldChange('spec.template.metadata.annotations["instrumentation.opentelemetry.io/inject-python"]', "remove"),
        FieldChange('spec.template.metadata.annotations["sextant.dev/revision"]', "replace", "a", "b"),
        FieldChange("spec.template.spec.containers[web].env[OTEL_BSP_SCHEDULE_DELAY].value", "remove", "1000"),
        *more,
    )
    when, origin = meta.rfc3339(NOW - 100), {"namespace": "shop", "manager": "sextant-dev"}
    change = Change("", when, "update", "Deployment", "web", "bob", fields=fields, **origin)
    assert ("rollout undo" in text_of(diagnose(replace(snapshot(crash("Error: x")), changes=[change])))) == is_shown
