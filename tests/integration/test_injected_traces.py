"""What injected instrumentation sends is shown by RBAC, and not at the explorer's port without a sign-in."""

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.stored_telemetry import CLUSTER_EXPLORER, search
from sextant._systems.collector.component import Signal
from sextant._tools.diagnosis.collector import collect
from sextant._tools.testkit.telemetry_data import payload
from tests.support import pod_output

INJECTED, OWN = "1" * 32, "2" * 32
STATUS = {"code": 2, "message": "no such table"}
OPEN_PATHS = (
    *(f"/api/v1/{name}" for name in ("services", "traces", "logs", "patterns", "failures", "map", "calls")),
    *(f"/api/v1/trace?trace_id={trace_id}" for trace_id in (INJECTED, OWN)),
    *(f"/api/traces/{trace_id}" for trace_id in (INJECTED, OWN)),
    "/api/services",
)


async def send(site, attribute=("sextant.injected", "true")):
    now = round((SystemClock().now() - 5) * 1e9)
    for service, trace_id, mark in (("unmodified", INJECTED, dict([attribute])), ("own-sdk", OWN, {})):
        resource = {"service.name": service, "k8s.namespace.name": "default", **mark}
        span = {"trace_id": trace_id, "span_id": "1" * 16, "name": "GET /", "kind": 2, "status": STATUS}
        span["events"] = [{"name": "exception", "attributes": {"exception.message": "an error occurred"}}]
        span |= {"start_time_unix_nano": now, "end_time_unix_nano": now + 1}
        await site.explorer.consume(payload(Signal.TRACES, [span], resource))
        await site.explorer.consume(payload(Signal.LOGS, [{"time_unix_nano": now, "body": "failed"}], resource))


async def test_only_a_reader_of_the_namespaces_logs_sees_it(tmp_path):
    async with pod_output.site(tmp_path) as site:
        await send(site)
        answers = {path: (await site.ask_openly(path)).body for path in OPEN_PATHS}
        assert [path for path, body in answers.items() if b"unmodified" in body] == []
        assert [path for path, body in answers.items() if (b"own-sdk" in body) is (INJECTED in path)] == []
        assert "rowid" not in orjson.loads(answers[f"/api/v1/trace?trace_id={OWN}"])["spans"][0]

        jane, joe = await site.reader("jane", "default"), await site.reader("joe", "kube-system")
        assert (await search(jane, "trace", trace_id=INJECTED))["total"] == 1
        assert (await search(jane, "jaeger", target="/api/services"))["data"] == ["own-sdk", "unmodified"]
        with pytest.raises(StatusError, match="trace not found"):
            await search(joe, "jaeger", target=f"/api/traces/{INJECTED}")
        snapshot = await collect(site.admin, "default", traces=CLUSTER_EXPLORER)
        assert {span.service for span in snapshot.spans} == {"own-sdk", "unmodified"}
        assert {span.message for span in snapshot.spans} == {STATUS["message"]}


async def test_the_port_shows_it_if_it_is_told_to(tmp_path):
    async with pod_output.site(tmp_path, show_injected=True) as site:
        await send(site)
        assert b"unmodified" in (await site.ask_openly("/api/services")).body


async def test_the_port_can_hide_java_agents_that_have_lost_their_mark(tmp_path):
    async with pod_output.site(tmp_path, hide_java_agents=True) as site:
        await send(site)
        await send(site, ("telemetry.distro.name", "opentelemetry-java-instrumentation"))
        assert orjson.loads((await site.ask_openly("/api/services")).body)["data"] == ["own-sdk"]
