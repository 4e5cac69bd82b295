import pytest_asyncio

from sextant._tools.testkit.mesh import LocalMesh


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    """Real Envoys around the services ``web`` (v1, v2) and ``other``."""
    async with LocalMesh() as found:
        await found.service("web", "v1", "v2")
        await found.service("other")
        yield found
