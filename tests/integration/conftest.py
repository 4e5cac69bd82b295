"""The runtime's tests run on a node's event loop, whose child processes get other standard streams than asyncio's."""

import asyncio

import pytest

from sextant._shared.foundation.platform.loop import new_event_loop


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, object]:
    is_of_runtime = item.path.name.startswith(("test_runtime_", "test_containerd_"))
    return {"loop": new_event_loop if is_of_runtime else asyncio.new_event_loop}
