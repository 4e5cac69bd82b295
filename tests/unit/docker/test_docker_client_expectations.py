"""Words and timing of the engine's answers on which aiodocker relies."""

import asyncio
from types import SimpleNamespace

import orjson
import pytest

from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.http.messages import BodyTooLargeError
from sextant._systems.containers.docker.api import dispatch
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.images.names import parse_platform
from sextant._systems.containers.docker.streams import stats


def test_a_platform_of_one_word_is_a_known_system_or_architecture():
    assert str(parse_platform("x86_64")) == "linux/amd64"
    windows = parse_platform("windows")
    assert (windows.os, windows.architecture) == ("windows", host_platform().architecture)
    with pytest.raises(InvalidParameterError) as refusal:
        parse_platform("foo")
    assert str(refusal.value) == '"foo": unknown operating system or architecture: invalid argument'


def test_the_refusal_of_a_large_body_names_no_class():
    reply = dispatch._error_reply(BodyTooLargeError(9))
    assert orjson.loads(reply.body) == {"message": "request body is larger than the limit of 9 bytes"}


class EmptiedStore:
    def __contains__(self, _container):
        return False

    async def wait(self, _container, condition):
        assert condition == "removed"


async def test_stats_end_with_the_container_and_not_with_the_next_sample(monkeypatch):
    monkeypatch.setattr(stats, "find_task", lambda *_: None)
    stopped_clock = SimpleNamespace(sleep=lambda _: asyncio.Event().wait())
    samples = stats.sample_stats(
        SimpleNamespace(clock=stopped_clock), EmptiedStore(), SimpleNamespace(name="a", id="1")
    )
    async with asyncio.timeout(10):
        assert [sample["name"] async for sample in samples] == ["/a"]
