"""Data that cannot be copied to the folder keeps its container, and holds no command up for ever."""

import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.copy_back import CopyBack, Sources, application_data, folder
from sextant._tools.project.errors import DevError


async def test_a_container_with_an_unchanged_image_is_kept_if_its_data_is_not_copied(tmp_path, monkeypatch):
    writer = Mock(source="web", token="web", container={"image": "same"}, service=Mock(replicas=[]))
    data = application_data.ApplicationData(Mock(), "shop", "default", tmp_path, print)
    data._writers = AsyncMock(return_value=[writer])
    data._copy_from = AsyncMock(side_effect=DevError("too large"))
    monkeypatch.setattr(application_data, "reader_of", lambda *_: contextlib.nullcontext())
    data.copy_ended = AsyncMock()
    pipeline = AsyncMock(data=data, options=Mock(may_sync=False), target=Mock(image_name=lambda *_: "same"))
    with pytest.raises(DevError, match=r"is kept.*too large"):
        await Pipeline._build_with_data(pipeline, Mock(artifacts={"web": Mock()}), None, ())


async def test_the_wait_for_a_locked_folder_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(folder, "_TURN_SECONDS", 0)
    copier = CopyBack(AsyncMock(), Sources("/app", "."), tmp_path)
    async with folder.Folder(tmp_path, ".").turn():
        with pytest.raises(DevError, match="locked"):
            await copier.finish()
