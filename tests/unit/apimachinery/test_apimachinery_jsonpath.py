"""kubectl's JSONPath."""

import pytest

from sextant._shared.kube.apimachinery.jsonpath import JSONPathError, compile_template, find, relaxed

LIST = {
    "kind": "List",
    "items": [
        {
            "kind": "None",
            "metadata": {"name": "127.0.0.1", "labels": {"kubernetes.io/hostname": "127.0.0.1"}},
            "status": {"capacity": {"cpu": "4"}, "ready": True, "addresses": [{"address": "1"}]},
        },
        {
            "kind": "None",
            "metadata": {"name": "127.0.0.2", "labels": {"kubernetes.io/hostname": "127.0.0.2"}},
            "status": {"capacity": {"cpu": "8"}, "ready": False, "addresses": [{"address": "2"}, {"address": "3"}]},
        },
    ],
    "users": [{"name": "myself", "user": {}}, {"name": "e2e", "user": {"username": "admin", "password": "secret"}}],
    "numbers": [1, 2.2, 3, 4],
    "bools": [True, False, True, False],
    "empty": [],
    "nothing": None,
}


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("hello", "hello"),
        ("{.kind}", "List"),
        ("{ .kind }", "List"),
        ("{@.kind}", "List"),
        ("{$.kind}", "List"),
        ("{['kind']}", "List"),
        ("before-{.hello}after", "before-after"),
        ("{.numbers}", "[1,2.2,3,4]"),
        ("{.numbers[0]}", "1"),
        ("{.numbers[-2]}", "3"),
        ("{.numbers[0:2]}", "1 2.2"),
        ("{.numbers[:2]}", "1 2.2"),
        ("{.numbers[1:]}", "2.2 3 4"),
        ("{.numbers[::2]}", "1 3"),
        ("{.numbers[1::2]}", "2.2 4"),
        ("{.numbers[0,2]}", "1 3"),
        ("{.numbers[*]}", "1 2.2 3 4"),
        ("{.bools[:4:2]}", "true true"),
        ("{.numbers[?(@<3)]}", "1 2.2"),
        ("{.nothing}", "null"),
        ('{"{"}{.kind}{"}"}', "{List}"),
        ('{"\\t"}|{"a\\n\\"b"}', '\t|a\n"b'),
        ("{..name}", "127.0.0.1 127.0.0.2 myself e2e"),
        ("{...name}", "127.0.0.1 127.0.0.2 myself e2e"),
        ("{.items[*].metadata.name}", "127.0.0.1 127.0.0.2"),
        ("{.items[*]['metadata.name', 'status.capacity']}", '127.0.0.1 127.0.0.2 {"cpu":"4"} {"cpu":"8"}'),
        (
            "{range .items[*]}[{.metadata.name}, {.status.capacity}] {end}",
            '[127.0.0.1, {"cpu":"4"}] [127.0.0.2, {"cpu":"8"}] ',
        ),
        ("{range .items[*]}{range .status.addresses[*]}{.address}, {end}{end}{.kind}", "1, 2, 3, List"),
        ("{range .empty[*]}{.x}{end}", ""),
        ('{.users[?(@.name=="e2e")].user.password}', "secret"),
        ("{.users[?(@.name!='e2e')].name}", "myself"),
        ("{.users[?(@.user.username)].name}", "e2e"),
        ("{.items[?(@..ready==true)].metadata.name}", "127.0.0.1"),
        ("{.items[0].metadata.labels.kubernetes\\.io/hostname}", "127.0.0.1"),
        ('{.items[?(@.metadata.labels.kubernetes\\.io/hostname=="127.0.0.2")].status.capacity.cpu}', "8"),
        ("{.items[*].status.capacity.*}", "4 8"),
        ("{.items[-1:].metadata.name}", "127.0.0.2"),
    ],
)
def test_templates_render_as_kubectl_does(template, text):
    assert compile_template(template).render(LIST) == text


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{hello}", "unrecognized identifier hello"),
        ("{.kind", "unclosed action"),
        ("{.items[0}", "unterminated array"),
        ('{"abc}', "unterminated quoted string"),
        ("{end}", "not in range, nothing to end"),
        ("{range .items[*]}{end}{end}", "not in range, nothing to end"),
        ("{.....x}", "invalid multiple recursive descent"),
        ("{.items[?(@.x<>1)]}", "unrecognized filter operator <>"),
        ("{.items[x]}", "invalid array index x"),
        ("{.items[::0]}", "step must be > 0"),
        ("{[?(" * 40, "unterminated array"),
    ],
)
def test_malformed_templates_are_refused(template, message):
    with pytest.raises(JSONPathError, match=message.replace("[", r"\[")):
        compile_template(template)


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{.items[9]}", "array index out of bounds: index 9, length 2"),
        ("{.kind[0]}", "str is not array or slice"),
        ("{.kind[?(@.x)]}", "List is not array or slice and cannot be filtered"),
        ('{.items[?(@.status.ready=="x")]}', "incompatible types for comparison"),
        ('{.items[?(@.status.addresses[*].address=="1")]}', "can only compare one element at a time"),
    ],
)
def test_templates_that_do_not_fit_the_object_say_why(template, message):
    with pytest.raises(JSONPathError, match=message):
        compile_template(template).render(LIST)


def test_absent_keys_are_an_error_only_when_asked():
    with pytest.raises(JSONPathError, match="hello is not found"):
        compile_template("{.hello}", allow_missing=False).render(LIST)


def test_column_paths_give_values_and_nothing_where_they_do_not_fit():
    assert find(".metadata.name", LIST["items"][0]) == ["127.0.0.1"]
    assert find('.users[?(@.name=="e2e")].user.username', LIST) == ["admin"]
    assert find(".items[9].x", LIST) == []
    assert find("kind", LIST) == ["List"]
    assert find(".x[", LIST) == []


@pytest.mark.parametrize(
    ("text", "full"), [("x.y", "{.x.y}"), (".x.y", "{.x.y}"), ("{x.y}", "{.x.y}"), ("{.x.y}", "{.x.y}")]
)
def test_relaxed_paths(text, full):
    assert relaxed(text) == full


def test_relaxed_paths_refuse_more_than_one_expression():
    with pytest.raises(JSONPathError, match="unexpected path string"):
        relaxed("{.x}{.y}")


def test_recursive_descent_is_limited():
    doc = {}
    for _ in range(1000):
        doc = {"a": doc, "b": 1}
    with pytest.raises(JSONPathError, match="exceeded max depth"):
        compile_template("{..b}").render(doc)
