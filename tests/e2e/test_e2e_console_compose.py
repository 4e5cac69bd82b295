"""A Compose project in the console, in Chromium, with real builds and containers."""

import contextlib
import sys

import pytest
from playwright.async_api import expect

from tests.e2e.test_e2e_compose_verbs import cluster, compose, service  # noqa: F401
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.browsers import page_in_network
from tests.support.clusters import IMAGE, needs_node, until

# ruff: noqa: F811 - imported fixtures
pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]
expect.set_options(timeout=60_000)


@pytest.fixture
def link(cluster):
    """A function that returns the sign-in link of a console in the foreground, as this cluster runs none."""
    command = [sys.executable, "-m", "sextant", "console", "--print-url", "--data-dir", str(cluster.data_dir)]
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(cluster.running(command)).stdout.readline().strip()


@needs_buildah
async def test_a_service_has_its_url_and_build_error_and_restarts_with_its_files(compose, link, tmp_path):
    dockerfile = compose.folder / "Dockerfile"
    dockerfile.write_text(f"FROM {IMAGE}\nENV A=1")
    build = {"context": ".", "args": {"API_TOKEN": "quince"}}
    script = "echo run >>/runs; exec httpd -f -p 80 -h /"
    compose.define(my_web=service(script, build=build, ports=["5081:80", "5433:5432"]))
    compose("up -d")
    dockerfile.write_text(f"FROM {IMAGE}\nARG API_TOKEN\nRUN echo refused $API_TOKEN; false")
    compose("build", code=1)
    async with page_in_network(compose.cluster, tmp_path) as page:
        await page.goto(link())
        row = page.locator(".projects tbody")
        await row.locator("details:has(pre) summary").click()
        await page.screenshot(path=tmp_path / "compose.png")
        await expect(row.get_by_role("link", name="localhost")).to_have_text(["http://localhost:5081"])
        await expect(row.locator("pre")).to_contain_text("refused ***")
        async with page.expect_response("**/data/service?*") as answer:
            await row.get_by_role("button", name="Restart my_web").click()
        assert (await answer.value).status == 200
    until(lambda: compose("exec my_web cat /runs").lines == ["run", "run"], 120)


async def test_containers_show_their_ports_and_warnings_and_obey_the_buttons(compose, link, tmp_path):
    ports = ["5082:80", "5443:443", "5053:53/udp"]
    web = service("echo serving; exec httpd -f -p 80", ports=ports)
    compose.define(
        web=web,
        cache=service(volumes=["/etc/localtime:/conf:ro"]),
        later=service(),
        typo=service(entrypoint=["/absent"]),
    )
    compose("create")
    compose("start web cache")
    async with page_in_network(compose.cluster, tmp_path) as page:

        def row(name):
            return page.locator(".projects tbody", has=page.get_by_role("link", name=name, exact=True))

        async def press(label):
            async with page.expect_response("**/data/service?*") as answer:
                await page.get_by_role("button", name=label, exact=True).click()
            return (await answer.value).status

        await page.goto(link())
        assert await press("Start typo") == 409
        for text in ("http://localhost:5082 → 80", "https://localhost:5443 → 443", "localhost:5053/udp → 53"):
            await expect(row("web")).to_contain_text(text)
        await expect(row("cache")).to_contain_text("Warning: ignoring the bind mount at /conf")
        await expect(row("typo")).to_contain_text("has not started")
        await page.screenshot(path=tmp_path / "containers.png", full_page=True)
        assert [await press("Stop web"), await press("Start later")] == [200, 200]
        await expect(row("web")).to_contain_text("Stopped")
        await expect(row("web")).not_to_contain_text("localhost")
        await row("web").get_by_role("link", name="Logs").click()
        await expect(page.locator("main")).to_contain_text("serving")
    assert compose.states() == {"web": "exited", "cache": "running", "later": "running", "typo": "created"}
