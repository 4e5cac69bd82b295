"""Runs a test on both engines of telemetry, whether or not the code is compiled."""

import pytest


@pytest.fixture(params=["decoded", "encoded"])
def each_engine(request, monkeypatch):
    from sextant._systems.collector.pdata import engine

    monkeypatch.setattr(engine, "preferred", engine.Engine(request.param))
