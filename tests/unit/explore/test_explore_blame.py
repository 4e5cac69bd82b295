"""A finding shows the request that did the harm, and the controller's output about its object."""

from unittest.mock import AsyncMock

import orjson
import pytest

from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Response
from sextant._tools.explore.blame import harmful_writes
from sextant._tools.explore.calls import Call
from sextant._tools.explore.canonical import Names
from sextant._tools.explore.oracle import WRONGLY_DELETED, Difference
from sextant._tools.explore.proxy import FaultProxy
from sextant._tools.explore.records import Lifetime, ObjectId, Record
from sextant._tools.explore.report import text_report
from sextant._tools.explore.results import Exploration, Result, Verdict

JOB, SERVICE = "/apis/batch/v1/namespaces/a/jobs/work", "/api/v1/namespaces/a/services/work"


@pytest.mark.parametrize(
    ("options", "member", "guard"),
    [({}, "details", "no precondition"), ({"preconditions": {"uid": JOB}}, "metadata", "precondition: uid")],
)
async def test_a_wrong_deletion_is_shown(options, member, guard):
    async def upstream(request):
        return Response(200, [], orjson.dumps({member: {"uid": request.path}}))

    async def handle(request):
        return await proxy.handle(await Call.read(request))

    record = Record(has_fired=True, controller_output='deleting job="a/work"\n' + "network is fine\n" * 20)
    record.lifetimes[JOB] = Lifetime(ObjectId("batch", "Job", "a", "work"), 0, 0)
    record.lifetimes[SERVICE] = Lifetime(ObjectId("", "Service", "a", "work"), 0, 0)
    proxy = FaultProxy(upstream, AsyncMock(revision=AsyncMock(side_effect=range(9))), record, None, AsyncMock())
    for path in (JOB, SERVICE):
        await InProcessTransport(handle).request("DELETE", path, body=orjson.dumps(options))

    found = Difference(WRONGLY_DELETED, "Job a/work")
    causes = {found: harmful_writes(found, record, Names([record]))}
    report = text_report(Exploration([Result(None, "", Verdict.FAILED, "", [found], record, causes=causes)]), [])
    assert (
        "  wrongly deleted: Job a/work\n"
        f"    Deleted in step 0, after the fault, by: DELETE {JOB} ({guard})\n"
        "  The controller's last output about work:\n"
        '    deleting job="a/work"\n'
        "  Replay"
    ) in report
