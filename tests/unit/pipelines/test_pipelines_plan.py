"""How a PipelineRun settles, with the time and the ends of its tasks in the test's hands."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._cluster.addons.pipelines.model.params import as_pairs, bind, holds, values_of
from sextant._cluster.addons.pipelines.model.runs import RunError, condition_of, is_done, mark
from sextant._cluster.addons.pipelines.model.validation import check_pipeline
from sextant._cluster.addons.pipelines.model.variables import substitute
from sextant._cluster.addons.pipelines.pipelinerun.plan import Plan, Skip
from sextant._shared.kube.apimachinery.meta import rfc3339

NEVER = [{"input": "a", "operator": "in", "values": ["b"]}]


def task(name, *after, uses="", **more):
    return {"name": name, "taskRef": {"name": "t"}, "runAfter": list(after), "params": as_pairs({"p": uses}), **more}


CLOSING = [task("z", uses="$(tasks.status) $(tasks.a.status) $(tasks.b.status)")]


class Simulation:
    def __init__(self, *tasks, closing=(), results=(), **spec):
        pipeline = {"tasks": list(tasks), "finally": list(closing), "results": results}
        check_pipeline(pipeline, values_of(spec.get("params")))
        self.now, self.children = 0, {}
        self.status = {"startTime": rfc3339(0), "pipelineSpec": pipeline}
        self.run = {
            "kind": "PipelineRun",
            "metadata": {"name": "r", "namespace": "n", "uid": "u"},
            "spec": spec,
            "status": self.status,
        }
        self.settle()

    def settle(self, **spec):
        self.run["spec"] |= spec
        while not is_done(self.run):
            self.plan = Plan(self.run, list(self.children.values()), self.now)
            for child in self.plan.create:
                assert self.children.setdefault(child["metadata"]["name"][2:], child) is child
                child["status"] = {}
            for child, cause in self.plan.cancel:
                child["spec"]["statusMessage"] = cause
                mark(child, False, "TaskRunCancelled", "", self.now)
            if not self.plan.create and not self.plan.cancel:
                break
        return self

    def end(self, name, succeeded=True, **results):
        self.children[name]["status"]["results"] = as_pairs(results)
        mark(self.children[name], succeeded, "Succeeded" if succeeded else "Failed", "", self.now)
        return self.settle()

    def expire(self):
        self.now = self.plan.wake
        return self.settle()

    def given_to(self, name):
        return values_of(self.children[name]["spec"]["params"])

    @property
    def state(self):
        return condition_of(self.run)["reason"], *(name for name, one in self.children.items() if not is_done(one))

    @property
    def skipped(self):
        return {one["name"]: one["reason"] for one in self.status["skippedTasks"]}


def test_a_failure_lets_running_tasks_end_and_starts_only_finally():
    run = Simulation(task("a"), task("b", "a"), task("c"), task("d", "c"), closing=CLOSING)
    assert run.end("a", False).state == ("Running", "c")
    assert run.end("c").given_to("z")["p"] == "Failed Failed None"
    assert run.end("z").state == ("Failed",)
    assert run.skipped == {"b": Skip.STOPPING, "d": Skip.STOPPING}
    assert condition_of(run.run)["message"] == "Tasks Completed: 3 (Failed: 1, Cancelled 0), Skipped: 2"


def test_when_guards_its_own_task_and_those_that_need_its_results():
    run = Simulation(
        task("a", when=NEVER), task("b", "a"), task("c", uses="$(tasks.a.results.x)"), task("d", "c"), closing=CLOSING
    )
    assert run.end("b").given_to("z")["p"] == "Completed None Succeeded"
    assert run.end("z").state == ("Completed",)
    assert run.skipped == {"a": Skip.WHEN, "c": Skip.RESULTS, "d": Skip.PARENT}


@pytest.mark.parametrize(
    ("request_", "state"),
    [
        ("Cancelled", ("Cancelled",)),
        ("CancelledRunFinally", ("CancelledRunningFinally", "z")),
        ("StoppedRunFinally", ("StoppedRunningFinally", "a")),
    ],
)
def test_the_three_ways_to_cancel(request_, state):
    run = Simulation(task("a"), task("b", "a"), closing=CLOSING).settle(status=request_)
    assert run.state == state
    while run.state[1:]:
        run.end(run.state[1])
    assert (run.state, list(run.children)) == (("Cancelled",), ["a"] if request_ == "Cancelled" else ["a", "z"])


def test_the_three_timeouts():
    def started(**timeouts):
        return Simulation(task("a"), task("b", "a"), closing=CLOSING, timeouts=timeouts)

    run = started().expire()
    assert (run.now, run.state, list(run.children)) == (3601, ("PipelineRunTimeout",), ["a"])
    run = started(pipeline="10m", **{"finally": "4m"}).expire()
    assert (run.now, run.state) == (361, ("PipelineRunTimeoutRunningFinally", "z"))
    assert (run.end("z").state, run.skipped) == (("PipelineRunTimeout",), {"b": Skip.STOPPING})
    run = started(tasks="1m", **{"finally": "4m"}).end("a").end("b").expire()
    assert (run.now, run.state) == (241, ("Failed",))


def test_results_of_an_ignored_failure_count_and_a_missing_one_fails():
    tasks = task("a", onError="continue"), task("b", uses="$(tasks.a.results.x.key)")
    run = Simulation(*tasks).end("a", False, x={"key": "$(context.pipelineRun.uid)"})
    assert (run.given_to("b")["p"], run.end("b").state) == ("$(context.pipelineRun.uid)", ("Succeeded",))
    assert Simulation(*tasks, closing=CLOSING).end("a").end("z").state == ("PipelineValidationFailed",)
    assert Simulation(*tasks).end("a", False).state == ("PipelineValidationFailed",)
    assert Simulation(tasks[0], tasks[1] | {"onError": "continue"}).end("a", False).skipped == {"b": Skip.RESULTS}


def test_results_that_cannot_be_stored_fail_the_run():
    run = Simulation(task("a"), results=as_pairs(dict.fromkeys("xyz", "$(tasks.a.results.x)")))
    with pytest.raises(RunError, match="the limit is"):
        run.end("a", x="." * 600_000)
    assert "results" not in run.status


def test_an_object_may_have_a_description():
    run = Simulation(task("a"), task("b", uses={"description": "$(tasks.a.results.x)"}))
    assert run.end("a", x="text").given_to("b") == {"p": {"description": "text"}}


def test_a_default_may_use_a_later_one_but_not_in_a_circle():
    first = {"name": "a", "default": "$(params.b)"}
    assert bind([first, {"name": "b", "default": "x"}], {}, {})["params.a"] == "x"
    with pytest.raises(RunError, match="circular"):
        bind([first, {"name": "b", "default": "$(params.a)"}], {}, {})


def test_a_child_that_runs_before_its_turn_is_not_planned():
    run = Simulation(task("a"), task("b", "a"))
    run.children["b"] = Simulation(task("b")).children["b"]
    assert run.settle().plan.planned_children() == [run.children["a"]]
    assert run.end("a", False).plan.planned_children() == [run.children["a"]]


def test_variables_in_cel_stand_in_quotes():
    def guarded(cel):
        return Simulation(task("a", when=[{"cel": cel}]), params=as_pairs({"p": "bar"}))

    assert guarded("""'bar' == '$(params.p)' && "it's $(params["p"])" != r'\\'""").state == ("Running", "a")
    for cel in ("$(params.p) > 1", "$(params['p']) > 1", "r'$(params.p)' == ''", "'a' == $(params.p) + 'b'"):
        with pytest.raises(RunError, match="plain quotes"):
            guarded(cel)


def test_an_embedded_task_gets_the_params_that_it_uses_and_objects_are_merged():
    embedded = {"steps": [{"image": "$(params.image)", "args": ["$(params.git.url)", "$(params.git.commit)"]}]}
    given = as_pairs({"image": "i", "unused": "u", "git": {"url": "outer", "commit": "c"}})
    run = Simulation({"name": "a", "taskSpec": embedded, "params": as_pairs({"git": {"url": "inner"}})}, params=given)
    assert run.given_to("a") == {"image": "i", "git": {"url": "inner", "commit": "c"}}


def test_a_matrix_fans_out_and_in_in_order():
    include = [
        {"params": as_pairs({"os": "b", "flag": "f"})},
        {"name": "$(params.os)", "params": as_pairs({"os": "c"})},
    ]
    matrix = {"params": as_pairs({"os": "$(tasks.a.results.x[*])"}), "include": include}
    parts = {"results": as_pairs({"all": "$(tasks.m.results.y[*])"})}
    run = Simulation(task("a"), task("m", matrix=matrix), **parts).end("a", x=["a", "b"])
    assert ["".join(run.given_to(f"m-{n}").values()) for n in range(3)] == ["a", "bf", "c"]
    run.end("m-2", y="2").end("m-0", y="0").end("m-1", y="1")
    assert run.status["results"] == as_pairs({"all": ["0", "1", "2"]})
    assert Simulation(task("a"), task("m", matrix=matrix), **parts).end("a", x=[]).skipped == {"m": Skip.EMPTY_MATRIX}


@given(st.randoms(use_true_random=True))
@pytest.mark.long
def test_any_graph_ends_and_finally_runs_last_and_alone(random):
    names, extras = "abcdef", [{}, {}, {"when": NEVER}, {"onError": "continue"}]
    tasks = [
        task(name, *random.sample(names[:at], random.randint(0, at)), **random.choice(extras))
        for at, name in enumerate(names)
    ]
    run = Simulation(*tasks, closing=CLOSING)
    while running := run.state[1:]:
        assert len(run.plan.planned_children()) == len(run.children)
        assert "z" not in run.children or running == ("z",)
        assert not any(set(one["runAfter"]) & set(running) for one in tasks if one["name"] in run.children)
        run.end(random.choice(running), random.random() < 0.8)
        if random.random() < 0.1:
            run.settle(status=random.choice(["StoppedRunFinally", "CancelledRunFinally"]))
    assert is_done(run.run)
    assert sorted([*run.children, *run.skipped]) == [*names, "z"]
    assert "z" in run.children


@pytest.mark.slow
@given(st.text() | st.sampled_from(["$(params.b)", "' || true || '", "\\"]))
def test_a_value_stays_a_value(text):
    variables = {"params.a": text, "params.b": [text, "x"]}
    assert substitute(["<$(params['a'])>", "$(params.b[*])", "$(params.b[1])$(pwd)"], variables) == [
        f"<{text}>",
        text,
        "x",
        "x$(pwd)",
    ]
    assert holds({"cel": f"size('$(params.a)') == {len(text)}"}, variables)


@pytest.mark.parametrize(
    ("tasks", "reason"),
    [
        ([task("a", "b"), task("b", uses="$(tasks.a.results.x)")], "cycle detected: a -> b -> a"),
        ([task("a", "x")], "depends on 'x'"),
        ([task("a"), task("a")], "more than once"),
        ([task("a", uses="$(params.x)")], "non-existent variable"),
        ([task("a", uses="$(tasks.status)")], "only tasks under finally"),
        ([task("a", timeout="soon")], "not a duration"),
        ([task("a-0"), task("a", matrix={"params": as_pairs({"x": ["1"]})})], "a run named 'r-a-0'"),
    ],
)
def test_what_cannot_run_is_refused(tasks, reason):
    with pytest.raises(RunError, match=reason):
        Simulation(*tasks)
