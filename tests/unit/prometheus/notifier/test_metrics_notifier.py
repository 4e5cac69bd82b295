"""The notifier and real servers in place of Alertmanagers."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.config.document import parse
from sextant._systems.prometheus.notifier.manager import Notifier, NotifierOptions
from sextant._systems.prometheus.rules.alerts import Alert, AlertState
from tests.support.waits import until


class Receiver:
    """Takes what an Alertmanager would."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, list[dict]]] = []
        self.status = 200
        self.is_slow = False

    @property
    def alerts(self) -> list[dict]:
        return [alert for _, alerts in self.requests for alert in alerts]

    async def __call__(self, request: Request) -> Response:
        body = await request.body(10**7)
        if self.is_slow:
            await SystemClock().sleep(60)
        self.requests.append((request.path, orjson.loads(body)))
        return Response(self.status)


@pytest.fixture
async def receive() -> AsyncIterator[Callable]:
    async with AsyncExitStack() as stack:

        async def start() -> tuple[Receiver, str]:
            receiver = Receiver()
            server = HttpServer(receiver, [TCPListener("127.0.0.1", 0)])
            await stack.enter_async_context(running({"receiver": server}))
            return receiver, f"127.0.0.1:{server.addresses[0][1]}"

        yield start


def alert(name: str, **times: float) -> Alert:
    labels = (("alertname", name), ("replica", "1"))
    return Alert(
        labels, {"summary": "s"}, 1.0, 100.0, AlertState.FIRING, **{"fired_at": 100.0, "valid_until": 400.0, **times}
    )


def alerting(text: str):
    return parse(f"alerting: {text}").alerting


async def test_alerts_reach_every_alertmanager_with_the_labels_of_the_server(receive) -> None:
    (first, one), (second, two) = await receive(), await receive()
    notifier = Notifier(options=NotifierOptions(external_url="http://me:9090/"))
    text = f"""{{alert_relabel_configs: [{{regex: replica, action: labeldrop}}], alertmanagers: [
        {{static_configs: [{{targets: ['{one}', 'gone:1']}}], path_prefix: /am/,
          relabel_configs: [{{source_labels: [__address__], regex: gone.*, action: drop}}]}},
        {{static_configs: [{{targets: ['{two}']}}],
          alert_relabel_configs: [{{source_labels: [alertname], regex: A, action: drop}}]}}]}}"""
    await notifier.apply(alerting(text), {"cluster": "east", "alertname": "never"})
    async with running({"notifier": notifier}):
        assert notifier.active == sorted([f"http://{one}/am/api/v2/alerts", f"http://{two}/api/v2/alerts"])
        assert notifier.dropped == ["http://gone:1/am/api/v2/alerts"]
        notifier("up == 0", [alert("A"), alert("B", resolved_at=200.5)])
        # a stop sends again what has not been acknowledged
        await until(lambda: all(queue.statistics.sent for found in notifier.sets for queue in found.queues.values()))
    assert first.requests[0][0] == "/am/api/v2/alerts"
    assert first.alerts[0] == {
        "labels": {"alertname": "A", "cluster": "east"},
        "annotations": {"summary": "s"},
        "startsAt": "1970-01-01T00:01:40.000Z",
        "endsAt": "1970-01-01T00:06:40.000Z",
        "generatorURL": "http://me:9090/graph?g0.expr=up+%3D%3D+0&g0.tab=1",
    }
    assert [found["labels"]["alertname"] for found in second.alerts] == ["B"]
    assert second.alerts[0]["endsAt"] == "1970-01-01T00:03:20.500Z"


async def test_a_full_queue_keeps_the_newest_and_a_stop_sends_what_waits(receive) -> None:
    receiver, address = await receive()
    notifier = Notifier(options=NotifierOptions(capacity=3))
    await notifier.apply(alerting(f"{{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}"), {})
    async with running({"notifier": notifier}):
        notifier("x", [alert(str(number)) for number in range(5)])
        (queue,) = notifier.sets[0].queues.values()
        assert (len(queue), queue.statistics.dropped) == (3, 2)
    assert [found["labels"]["alertname"] for found in receiver.alerts] == ["2", "3", "4"]


async def test_a_slow_or_refusing_alertmanager_holds_up_nobody(receive) -> None:
    (slow, one), (refusing, two), (good, three) = await receive(), await receive(), await receive()
    slow.is_slow, refusing.status = True, 500
    notifier = Notifier(options=NotifierOptions(drain_seconds=0.1))
    text = f"{{alertmanagers: [{{static_configs: [{{targets: ['{one}', '{two}', '{three}']}}]}}]}}"
    await notifier.apply(alerting(text), {})
    async with running({"notifier": notifier}):
        notifier("x", [alert("A")])
        await until(lambda: good.alerts)
        queue = notifier.sets[0].queues[f"http://{two}/api/v2/alerts"]
        await until(lambda: queue.statistics.failed)
        assert "500 Internal Server Error" in queue.statistics.last_error


async def test_a_reload_keeps_the_queues_of_what_has_not_changed(receive) -> None:
    _, one = await receive()
    _, two = await receive()
    kept, other = (f"{{static_configs: [{{targets: ['{address}']}}]}}" for address in (one, two))
    notifier = Notifier()
    async with running({"notifier": notifier}):
        await notifier.apply(alerting(f"{{alertmanagers: [{kept}, {other}]}}"), {})
        queue = notifier.sets[0].queues[f"http://{one}/api/v2/alerts"]
        await notifier.apply(alerting(f"{{alertmanagers: [{kept}]}}"), {})
        assert notifier.sets[0].queues[f"http://{one}/api/v2/alerts"] is queue
        assert notifier.active == [f"http://{one}/api/v2/alerts"]
