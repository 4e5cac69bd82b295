"""How the rules of the nodes' link are kept when a program fails."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from sextant._cluster.nodes import link
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.clock import VirtualClock


@pytest.fixture
async def clock(monkeypatch):
    """Keep the rules on a pretended host, whose kernel never has the table."""
    monkeypatch.setattr(link, "_uplinks", AsyncMock(return_value=["eth0"]))
    monkeypatch.setattr(link, "_write_rules", AsyncMock())
    monkeypatch.setattr(link, "let_through", AsyncMock())
    monkeypatch.setattr(link, "is_in_kernel", lambda _table: False)
    monkeypatch.setattr(link, "TableSeal", MagicMock())
    clock = VirtualClock()
    keeping = asyncio.create_task(link.keep_rules(ClusterSettings(), clock))
    await clock.advance(1)
    yield clock
    keeping.cancel()
    await asyncio.wait([keeping])


async def test_a_failing_nft_is_run_ever_less_often_and_is_not_blamed_on_the_firewall(clock, caplog):
    link._write_rules.side_effect = OSError("nft has failed")
    await clock.advance(120)
    assert 4 < link._write_rules.call_count < 10
    assert "nft has failed" in caplog.text
    assert "firewall" not in caplog.text
    assert link.let_through.call_count == 7

    link._write_rules.side_effect = None
    await clock.advance(35)
    link._write_rules.reset_mock(side_effect=True)
    link._write_rules.side_effect = OSError("nft has failed again")
    await clock.advance(10)
    assert link._write_rules.call_count > 1


async def test_a_firewall_that_refuses_does_not_delay_the_rules(clock, caplog):
    link.let_through.side_effect = OSError("iptables has failed")
    await clock.advance(120)
    assert link._write_rules.call_count == 61
    assert "the machine's firewall may keep nodes from each other: iptables has failed" in caplog.text
