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
        await row.locator("summary").first.click()
        await page.screenshot(path=tmp_path / "compose.png")
        await expect(row.get_by_role("link", name="localhost")).to_have_text(["http://localhost:5081"])
        await expect(row.locator("pre")).to_contain_text("refused ***")
        async with page.expect_response("**/data/service?*") as answer:
            await row.get_by_role("button", name="Restart my_web").click()
        assert (await answer.value).status == 200
    until(lambda: compose("exec my_web cat /runs").lines == ["run", "run"], 120)
