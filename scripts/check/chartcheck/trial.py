"""The check of one chart, inside its sandbox: start a cluster, install, wait, inspect and uninstall."""

import asyncio
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import orjson

from chartcheck import sandbox, standins
from chartcheck.inspection import Inventory, Symptom, keyless_sources
from chartcheck.report import Kind, Problem, Result, Trial, progress
from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.rest import RestClient

SEXTANT = (sys.executable, "-m", "sextant")
ENDPOINT_SECONDS = 10
"""How long Services get to have endpoints once all pods have started."""
_PROGRESS_SECONDS = 15


class CommandError(Exception):
    """A program failed. The message is the end of its standard error."""


def run(*command: str, accepted: tuple[int, ...] = (0,)) -> str:
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode not in accepted:
        raise CommandError(done.stderr.strip()[-1500:] or f"exit code {done.returncode}")
    return done.stdout


class ChartCheck:
    """Checks one chart on a running cluster."""

    def __init__(self, client: RestClient, trial: Trial) -> None:
        self._client = client
        self._trial = trial
        self._problems: list[Problem] = []

    async def run(self) -> Result:
        chart, limit = self._trial.chart, f"--timeout={self._trial.timeout_seconds}s"
        await standins.install_policies(self._client)
        baseline = await Inventory.read(self._client)
        placeholders = standins.Placeholders(self._client, self._manifests)
        async with asyncio.TaskGroup() as group:
            supplying = group.create_task(placeholders.run())
            progress("  installing")
            values = ["--values", chart.values] if chart.values else []
            is_installed = await self._step("install", chart.path, "--create-namespace", limit, *values)
            added = await self._settled(baseline)
            supplying.cancel()
        await self._inspect(added)
        if is_installed:
            progress("  uninstalling")
            await self._step("uninstall", "--no-hooks", limit)
        pods = len(added.of("Pod"))
        supplied = sorted(f"{namespace}/{kind.lower()}/{name}" for kind, namespace, name in placeholders.keys)
        return Result(chart.name, "ok", pods, pods - len(added.unstarted_pods()), self._problems, supplied)

    async def _helm(self, verb: str, *arguments: str) -> str:
        release = self._trial.chart.release
        return await asyncio.to_thread(run, "helm", *verb.split(), release, *arguments, "--namespace", release)

    async def _step(self, verb: Kind, *arguments: str) -> bool:
        try:
            await self._helm(verb, *arguments)
        except CommandError as error:
            _, marker, message = str(error).partition("Error: ")  # helm's warnings come first
            self._problems.append(
                Problem(verb, f"release/{self._trial.chart.release}", message if marker else str(error))
            )
            return False
        return True

    async def _manifests(self) -> list[JSONObject]:
        """Return the release's objects and hooks. Like helm, this tolerates duplicate keys."""
        texts = re.split(r"(?m)^---.*$", await self._helm("get manifest") + "\n" + await self._helm("get hooks"))
        return [document for text in texts if isinstance(document := yamlio.load(text, []), dict)]

    async def _settled(self, baseline: Inventory) -> Inventory:
        """Wait until the chart's pods have started and its Services have endpoints, or their time is over."""
        clock = self._client.clock
        deadline, next_report = clock.monotonic() + self._trial.timeout_seconds, 0.0
        while True:
            added, now = await Inventory.read(self._client, baseline), clock.monotonic()
            waiting = added.unstarted_pods() or added.incomplete_workloads()
            if not waiting:
                deadline = min(deadline, now + ENDPOINT_SECONDS)
                waiting = added.services_without_endpoints()
            if not waiting or now >= deadline:
                return added
            if now >= next_report:
                progress(f"  waiting for {_name(waiting[0][0])}" + f" and {len(waiting) - 1} more" * (len(waiting) > 1))
                next_report = now + _PROGRESS_SECONDS
            await clock.sleep(2 * standins.POLL_SECONDS)

    async def _inspect(self, added: Inventory) -> None:
        explained: dict[Kind, list[Symptom]] = {
            "not-started": added.unstarted_pods() + added.incomplete_workloads(),
            "no-node": added.idle_daemon_sets(),
            "no-endpoints": added.services_without_endpoints(),
        }
        findings = []
        if any(explained.values()):
            why = (*SEXTANT, "why", "--all-namespaces", "--no-connect", "--output=json")
            findings = orjson.loads(await asyncio.to_thread(run, *why, accepted=(0, 1)))["findings"]
        for kind, symptoms in explained.items():
            self._problems += [Problem(kind, _name(obj), _cause(obj, findings) or seen) for obj, seen in symptoms]
        empty = added.empty_mounts(await keyless_sources(self._client))
        self._problems += [Problem("empty-mount", _name(pod), seen) for pod, seen in empty]


def _name(obj: JSONObject) -> str:
    return f"{obj['metadata']['namespace']}/{obj['kind'].lower()}/{obj['metadata']['name']}"


def _cause(obj: JSONObject, findings: list[JSONObject]) -> str:
    """Return the first cause that ``sextant why`` gives for an object; it lists root causes before their symptoms."""
    wanted = obj["kind"], obj["metadata"]["namespace"], obj["metadata"]["name"]
    for finding in findings:
        refs = [(ref["kind"], ref["namespace"], ref["name"]) for ref in (finding["object"], *finding["affected"])]
        if wanted in refs:
            cause = str(finding["cause"])
            if cause.endswith("…") and finding["evidence"]:  # it quotes only the start of an event
                cause = finding["evidence"][0]["text"]
            return cause if refs[0] == wanted else f"{refs[0][0].lower()}/{refs[0][2]}: {cause}"
    return ""


async def _check(trial: Trial) -> Result:
    client = connect(load_client_config())
    try:
        return await ChartCheck(client, trial).run()
    finally:
        await client.close()


def main(scratch: Path, trial: Trial) -> Result:
    sandbox.enter(scratch, trial)
    layout, image = Layout(scratch / "state"), scratch / "state/standin.tar"
    os.environ |= {"SEXTANT_DATA_DIR": str(layout.root), "KUBECONFIG": str(layout.kubeconfig)}
    try:
        progress("  starting a cluster")
        run(*SEXTANT, "up", "--detach", "--node-name=node", *shlex.split(trial.up_flags))
        standins.write_image(image, Path(trial.busybox))
        run(*SEXTANT, "image", "load", str(image))
        return asyncio.run(_check(trial))
    except CommandError as error:
        return Result(trial.chart.name, problems=[Problem("check", "cluster", str(error))])
    finally:
        try:
            run(*SEXTANT, "down")
        except CommandError as error:
            progress(f"  the cluster is killed, and empty cgroups may be left: {error}")


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job begins with it ignored
    try:
        result = main(Path(sys.argv[1]), msgspec.json.decode(sys.argv[2], type=Trial))
    except KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)
    sys.stdout.buffer.write(msgspec.json.encode(result))
