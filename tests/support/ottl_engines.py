"""Runs OTTL on one log record with the preferred engine, and without a fallback from the wire plan to decoding."""

import logging

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant._systems.collector.component import Signal
from sextant._systems.collector.ottl.functions.standard import functions_for
from sextant._systems.collector.ottl.statements import ErrorMode, Parser, StatementSequence
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.payload import NOBODY
from sextant._systems.collector.wireplan.compiler import PlanCompiler, Planner
from sextant._systems.collector.wireplan.nodes import ITEM, node_of
from sextant._systems.collector.wireplan.steps import Edit, run_steps
from sextant._systems.collector.wireplan.views import PayloadView


def parser(environment):
    compiler = {"compiler": PlanCompiler} if prefers_encoded() else {}
    return Parser("log", functions_for("log"), environment, **compiler)


def on_record(context, node):
    """Run a node of a wire plan on the encoded record, and put what it leaves back into ``context``."""
    request = LogsData()
    group = request.resource_logs.add(resource=context.resource)
    group.scope_logs.add(scope=context.scope, log_records=[context.log])
    view = PayloadView(Signal.LOGS.value, (request.SerializeToString(),))
    try:
        run_steps([Edit(ITEM, None, [node])], view, NOBODY)
    finally:
        [group] = LogsData.FromString(b"".join(view.parts())).resource_logs
        context.resource.CopyFrom(group.resource)
        context.scope.CopyFrom(group.scope_logs[0].scope)
        context.log.CopyFrom(group.scope_logs[0].log_records[0])


def results_of(context, getters):
    if not prefers_encoded():
        return [get(context) for get in getters]
    results = []
    on_record(context, node_of(lambda cursor: results.extend(get(cursor) for get in getters)))
    return results


def evaluate(context, expression, environment):
    return results_of(context, [parser(environment).value(expression)])[0]


def matches(context, condition, environment):
    return results_of(context, [parser(environment).condition(condition).matches])[0]


def execute(context, statements, environment, mode: ErrorMode | None = None):
    """Run statements. Without an error ``mode``, a statement's own exception is raised."""
    if mode is None:
        results_of(context, [statement.execute for statement in parser(environment).statements(statements)])
        return
    parsed = Parser("log", functions_for("log"), environment).statements(statements)
    sequence = StatementSequence(parsed, mode, logging.getLogger("ottl"))
    if prefers_encoded():
        on_record(context, Planner(functions_for, environment).statements("log", sequence))
    else:
        sequence.execute(context)
