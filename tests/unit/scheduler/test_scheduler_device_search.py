"""The search for devices agrees with trying every assignment, and ends at its limit."""

import itertools
import random

from sextant._shared.kube.kinds.device_selectors import compile_selector, selector_variables
from sextant._systems.kubernetes.scheduler.devices.offers import MAX_STEPS, MAX_STEPS_OF_ALL_NODES, MIN_STEPS, Solver
from sextant._systems.kubernetes.scheduler.devices.search import Option, Problem, Request, Search, members
from tests.support.effort import scaled

DEVICES = 5


def random_problem(pick):
    constraints = []
    for _ in range(pick.randint(0, 2)):
        values = [pick.randrange(3) for _ in range(DEVICES)]  # 2 stands for a missing attribute
        constraints.append(tuple(sum(1 << n for n in range(DEVICES) if values[n] == value) for value in (0, 1)))
    requests = []
    for position in range(pick.randint(1, 3)):
        options = []
        for _ in range(pick.randint(1, 2)):
            applying = tuple(number for number in range(len(constraints)) if pick.random() < 0.5)
            candidates = pick.getrandbits(DEVICES) | pick.getrandbits(DEVICES)
            options.append(Option(candidates, pick.randint(1, 2), pick.random() < 0.2, applying))
        requests.append(Request(tuple(options), position == 0 or pick.random() < 0.4))
    return Problem(tuple(requests), tuple(constraints))


def answers_to(request):
    for number, option in enumerate(request.options):
        for devices in itertools.combinations(members(option.candidates), option.needed):
            yield number, sum(1 << device for device in devices)


def is_valid(problem, picks):
    taken = taken_by_claim = 0
    constrained = [0] * len(problem.constraints)
    for request, (number, devices) in zip(problem.requests, picks, strict=True):
        option = request.options[number]
        taken_by_claim = 0 if request.is_first_of_claim else taken_by_claim
        if devices & (taken_by_claim if option.has_admin_access else taken):
            return False
        taken, taken_by_claim = taken | devices, taken_by_claim | devices
        for constraint in option.constraints:
            constrained[constraint] |= devices
    return all(
        any(not used & ~alike for alike in sets) for used, sets in zip(constrained, problem.constraints, strict=True)
    )


def test_the_search_finds_the_first_valid_assignment():
    pick, solved = random.Random(1), 0
    for _ in range(scaled(300)):
        problem = random_problem(pick)
        assignments = itertools.product(*map(answers_to, problem.requests))
        expected = next((list(picks) for picks in assignments if is_valid(problem, picks)), None)
        assert Search(problem, MAX_STEPS).run() == expected, problem
        solved += expected is not None
    assert 0.2 < solved / scaled(300) < 0.9


def one_request_too_many(candidates_of):
    requests = [Request((Option(candidates_of(number), 1, False, ()),), True) for number in range(25)]
    return Problem(tuple(requests), ())


def test_like_devices_are_tried_once():
    assert Search(one_request_too_many(lambda _: (1 << 24) - 1), steps=25).run() is None


def test_a_search_that_explodes_ends_at_the_limit(monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.scheduler.devices.offers.MAX_STEPS", 2 * MIN_STEPS)
    outcome = Solver().solve(one_request_too_many(lambda number: (1 << 24) - 1 & ~(1 << number)))
    assert not outcome.picks
    assert f"ended at its limit of {2 * MIN_STEPS} steps a node or {MAX_STEPS_OF_ALL_NODES} in all" in outcome.reason


def test_a_selector_sees_an_unknown_domain_as_empty_and_absent():
    variables = selector_variables("a.example", {"attributes": {"x": {"int": 1}, "b.example/y": {"bool": True}}})
    for source in (
        'device.attributes["a.example"].x == 1 && device.attributes["b.example"].y',
        '!has(device.attributes["c.example"].x) && size(device.capacity["c.example"]) == 0',
        '!("c.example" in device.attributes)',
    ):
        assert compile_selector(source).evaluate(variables) is True, source
