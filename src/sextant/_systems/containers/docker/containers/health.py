"""Runs a container's health check. The results are saved only when their outcome or the status changes."""

import logging

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.go.durations import format_seconds
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.model.health import Check
from sextant._systems.containers.docker.times import SECOND, format_time

logger = logging.getLogger("sextant.docker.containers.health")


async def monitor(parts: Parts, container: Container, check: Check) -> None:
    """Probe a container until cancelled, except while it is paused."""
    daemon, state = parts.daemon, container.state
    assert state.health is not None, "a start sets it"

    def until_next_probe() -> float:
        assert state.health is not None
        return check.delay(state.health["Status"], (daemon.now() - state.started_at) / SECOND)

    async for attempt in every(until_next_probe, "container health check", daemon.clock, logger):
        if state.status != "running":
            continue
        with attempt:
            status, was_failing = state.health["Status"], _is_failing(state)
            began = daemon.now()
            code, output = await _probe(parts, container, check)
            if state.status == "running":
                result = {
                    "Start": format_time(began),
                    "End": format_time(daemon.now()),
                    "ExitCode": code,
                    "Output": output,
                }
                state.health = check.record(state.health, result, (began - state.started_at) / SECOND)
            if state.health["Status"] != status:
                parts.store.emit(container, f"health_status: {state.health['Status']}")
            if state.health["Status"] != status or _is_failing(state) != was_failing:
                daemon.spawn(parts.store.checkpoint(container), "save a container's health")


def _is_failing(state: State) -> bool:
    results = (state.health or {}).get("Log")
    return bool(results and results[-1]["ExitCode"])


async def _probe(parts: Parts, container: Container, check: Check) -> tuple[int, str]:
    try:
        return await parts.streams.run_probe(container, check.argv, check.timeout_seconds)
    except TimeoutError:
        return -1, f"Health check exceeded timeout ({format_seconds(check.timeout_seconds)})"
    except Exception as error:  # noqa: BLE001 - it is the probe's result
        return -1, one_sentence(error)
