"""The console's list of 5,000 pods in Chromium, and what a console costs that nobody has opened.

Needs Chromium and the console's port, 7470. SEXTANT_SCALE=0.1 takes a tenth of the pods.
"""

import asyncio
import shutil
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.async_api import Page, async_playwright

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench.kubernetes.scale import SCALE, sextant
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import load_states
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.testkit.ports import free_port

PODS = max(300, int(5_000 * SCALE))
ROUNDS, CLIENTS = 7, 8
IDLE_SECONDS = 10.0

_NOTE_LOADING_TIMES = """
window.loading = {};
new MutationObserver(() => {
    const rows = Number(document.querySelector(".virtual table")?.ariaRowCount) - 1;
    if (rows > 0) requestAnimationFrame(() => (loading.first ??= performance.now()));
    if (rows >= PODS) requestAnimationFrame(() => (loading.whole ??= performance.now()));
}).observe(document, {subtree: true, childList: true, attributeFilter: ["aria-rowcount"]});
""".replace("PODS", str(PODS))
_SCROLL = """async () => {
    const [list, gaps] = [document.querySelector(".virtual"), []];
    for (let last = await new Promise(requestAnimationFrame); gaps.length < 300; last += gaps.at(-1)) {
        list.scrollTop += 100;
        gaps.push(await new Promise(requestAnimationFrame) - last);
    }
    list.scrollTop = 0;
    return gaps;
}"""
_SEARCH = """async (text) => {
    const [field, began] = [document.querySelector("input[type=search]"), performance.now()];
    field.value = text;
    field.dispatchEvent(new Event("input"));
    await new Promise(requestAnimationFrame);
    return performance.now() - began;
}"""


def scenarios() -> list[Scenario]:
    return [
        Scenario("unopened", "processor time of a console that nobody has opened", unopened),
        Scenario("list", "loading, scrolling, searching and updating a list of 5,000 pods", pod_list),
    ]


@contextmanager
def cluster() -> Iterator[Layout]:
    with scratch() as directory:
        try:
            sextant(directory, "up", "--detach", "--only", "control-plane,console", "--port", str(free_port()))
            yield Layout(directory)
        finally:
            sextant(directory, "down")


def wakeups(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if "ctxt_switches" in line)


def unopened() -> Iterator[Result]:
    with cluster() as layout:
        (pid,) = (state.pid for state in load_states(layout.parts_file) if state.name == "console")
        assert pid
        asyncio.run(CLOCK.sleep(2))
        seconds, switches = cpu_of(pid), wakeups(pid)
        asyncio.run(CLOCK.sleep(IDLE_SECONDS))
        label = f"CPU time of an unopened console in {IDLE_SECONDS:g} s"
        yield Result("console.unopened.cpu", cpu_of(pid) - seconds, "s", "the console's process", label=label)
        yield Result("console.unopened.wakeups", wakeups(pid) - switches, "switches", f"over {IDLE_SECONDS:g} s")


def pod_list() -> Iterator[Result]:
    with cluster() as layout:
        yield from asyncio.run(browse(layout))


async def create_pod(client: RestClient, name: str) -> None:
    """Create a pod that no scheduler takes, so that the cluster is quiet afterwards."""
    spec = {"schedulerName": "none", "containers": [{"name": "main", "image": "example.test/web:1"}]}
    metadata = {"name": name, "namespace": "default", "labels": {"app": "web"}}
    await client.create(r.PODS, {"metadata": metadata, "spec": spec})


async def browse(layout: Layout) -> list[Result]:
    client, numbers = connect(load_file(layout.kubeconfig).client_config()), iter(range(PODS))

    async def create_pods() -> None:
        for number in numbers:
            await create_pod(client, f"web-{number}")

    command = [sys.executable, "-m", "sextant", "console", "--print-url", "--data-dir", str(layout.root)]
    try:
        await asyncio.gather(*(create_pods() for _ in range(CLIENTS)))
        link = (await asyncio.to_thread(subprocess.check_output, command, text=True)).strip()
        async with async_playwright() as playwright:
            chromium = shutil.which("chromium") or shutil.which("chromium-browser")
            browser = await playwright.chromium.launch(executable_path=chromium)
            page = await browser.new_page(viewport={"width": 1280, "height": 900})
            await page.add_init_script(_NOTE_LOADING_TIMES)
            await page.goto(link.replace("/#", "/resources/pods#"))
            return await measure(page, client)
    finally:
        await client.close()


def median(name: str, milliseconds: list[float], label: str) -> Result:
    spread = f"median of {len(milliseconds)}, at most {max(milliseconds):.0f}"
    return Result(f"console.list.{name}", statistics.median(milliseconds), "ms", spread, label=label)


async def measure(page: Page, client: RestClient) -> list[Result]:
    loads, delays = [], []
    for _ in range(ROUNDS):
        await page.wait_for_function("() => loading.whole")
        await page.reload()
        await page.wait_for_function("() => loading.whole")
        loads.append(await page.evaluate("loading"))
    frames = await page.evaluate(_SCROLL)
    for number in range(ROUNDS):
        began = CLOCK.monotonic()
        await create_pod(client, f"added-{number}")
        is_shown = "(name) => document.querySelector('.virtual').textContent.includes(name)"
        await page.wait_for_function(is_shown, arg=f"added-{number}")
        delays.append(1000 * (CLOCK.monotonic() - began))
    searches = [await page.evaluate(_SEARCH, f"web-{number}") for number in range(1, ROUNDS + 1)]
    slow_frame = statistics.quantiles(frames, n=20)[-1]
    return [
        median("first", [load["first"] for load in loads], "From loading the page to its first rows"),
        median("whole", [load["whole"] for load in loads], f"From loading the page to all {PODS:,} rows"),
        Result(
            "console.list.frame",
            slow_frame,
            "ms",
            "300 frames, 100 pixels in each",
            label="A frame while scrolling, 95th percentile",
        ),
        median("change", delays, "From creating a pod to its row"),
        median("search", searches, "From typing a search to the next frame"),
    ]
