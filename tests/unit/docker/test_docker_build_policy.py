"""Which sources of a build the cluster's image policies let through."""

from contextlib import nullcontext
from unittest.mock import AsyncMock

import pytest

from sextant._systems.containers.docker.buildkit import policy
from sextant._systems.containers.docker.buildkit.protocol import MESSAGES
from sextant._systems.containers.docker.errors import ForbiddenError


@pytest.mark.parametrize("is_restricted", [False, True])
async def test_a_single_layer_is_refused_where_images_are_restricted(monkeypatch, is_restricted):
    monkeypatch.setattr(policy, "_restricts_images", AsyncMock(return_value=is_restricted))
    source = {"identifier": f"docker-image+blob://example.invalid/a@sha256:{'1' * 64}"}
    request = MESSAGES["PolicyRequest"](resolved={"source": source})
    with pytest.raises(ForbiddenError, match="image policies") if is_restricted else nullcontext():
        assert (await policy._Verifier(None, "")._decide(request)).HasField("decision")
