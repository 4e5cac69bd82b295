import pytest

from sextant._shared.foundation.formats import yamlio


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("12:30", "12:30"),
        ("1:2:3", "1:2:3"),
        ("2020-01-01", "2020-01-01"),
        ("2020-01-01T00:00:00Z", "2020-01-01T00:00:00Z"),
        ("1e3", 1000.0),
        ("1e+3", 1000.0),
        ("1.5", 1.5),
        (".5", 0.5),
        ("yes", True),
        ("no", False),
        ("on", True),
        ("Off", False),
        ("y", True),
        ("N", False),
        ("yEs", "yEs"),
        ("0644", 420),
        ("0o644", 420),
        ("0x1F", 31),
        ("0b101", 5),
        ("-0b101", -5),
        ("08", 8.0),
        ("1_000", 1000),
        ("0", 0),
        ("-1", -1),
        ("+1", 1),
        ("9223372036854775808", 2**63),
        ("18446744073709551616", 2.0**64),
        ("~", None),
        ("null", None),
        ("''", ""),
        ("", None),
        ("'yes'", "yes"),
        ('"1e3"', "1e3"),
        ("!!str 1", "1"),
        ("!!int '7'", 7),
        ("!!float 1", 1.0),
        ("!custom 1", "1"),
        ("! 12", "12"),
        ("!!binary aGk=", "hi"),
        ("1.2.3", "1.2.3"),
        ("100m", "100m"),
        ("1.", 1.0),
        ("-", None),
        ("=", "="),
        ("<<", "<<"),
    ],
)
def test_scalars_resolve_as_kubernetes_does(text, value):
    loaded = yamlio.load(f"v: {text}\n" if text != "-" else "v:\n")
    assert loaded == {"v": value}
    assert type(loaded["v"]) is type(value)


def test_keys_become_strings():
    assert yamlio.load("{1: a, yes: b, 1.5: c, null: d}") == {"1": "a", "true": "b", "1.5": "c", "null": "d"}


@pytest.mark.parametrize("text", [".nan", "-.inf", ".Inf"])
def test_values_without_json_form_are_refused_with_their_line(text):
    with pytest.raises(yamlio.YAMLError, match=r"line 2: .* has no JSON value"):
        yamlio.load(f"a: 1\nb: {text}\n")


def test_duplicate_keys_are_refused_with_the_line_of_the_second():
    with pytest.raises(yamlio.YAMLError, match=r'^yaml: line 4: key "a" already set in map$') as info:
        yamlio.load("a: 1\nb:\n  a: 2\na: 3\n")
    assert info.value.line == 4


def test_keys_that_only_become_equal_as_strings_are_duplicates():
    with pytest.raises(yamlio.YAMLError, match="already set"):
        yamlio.load('{1: a, "1": b}')


def test_duplicate_keys_can_be_collected_instead():
    found: list[str] = []
    assert yamlio.load("a: 1\na: 2\n", found) == {"a": 2}
    assert found == ['line 2: key "a" already set in map']


def test_an_alias_is_a_copy():
    value = yamlio.load("a: &x {m: 1}\nb: *x\n")
    assert value == {"a": {"m": 1}, "b": {"m": 1}}
    assert value["a"] is not value["b"]


def test_merge_keys_yield_to_explicit_ones_and_to_earlier_sources():
    text = "x: &x {a: 1, b: 1, c: 1}\ny: &y {b: 2, d: 2}\nz:\n  a: 9\n  <<: [*y, *x]\n  c: 8\n"
    assert yamlio.load(text)["z"] == {"a": 9, "b": 2, "c": 8, "d": 2}


def test_a_merge_needs_mappings():
    with pytest.raises(yamlio.YAMLError, match="line 1: map merge requires map"):
        yamlio.load("{<<: 1}")


def test_an_anchor_may_not_contain_itself():
    with pytest.raises(yamlio.YAMLError, match="anchor 'a' value contains itself"):
        yamlio.load("a: &a [*a]")


def test_unknown_anchors_are_told():
    with pytest.raises(yamlio.YAMLError, match="unknown anchor 'b' referenced"):
        yamlio.load("a: *b")


def test_anchors_do_not_cross_documents():
    with pytest.raises(yamlio.YAMLError, match="unknown anchor"):
        yamlio.load_all("&a x\n---\n*a\n")


def test_alias_bombs_are_refused():
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 10)]
    with pytest.raises(yamlio.YAMLError, match="excessive aliasing"):
        yamlio.load("\n".join(lines))


@pytest.mark.parametrize(("opening", "closing"), [("[", "]"), ("{a: ", "}")])
def test_depth_is_limited(opening, closing):
    assert yamlio.load(opening * 500 + closing * 500) is not None
    with pytest.raises(yamlio.YAMLError):
        yamlio.load(opening * 20_000 + closing * 20_000)


def test_block_depth_is_limited():
    with pytest.raises(yamlio.YAMLError, match=r"max depth|exceed|nested"):
        yamlio.load("- " * 5000 + "x")


def test_streams():
    assert yamlio.load_all("a: 1\n---\n---\nb: 2\n") == [{"a": 1}, None, {"b": 2}]
    assert yamlio.load_all("") == []
    assert yamlio.load("") is None
    with pytest.raises(yamlio.YAMLError, match="expected one document, found 2"):
        yamlio.load("a\n---\nb\n")


@pytest.mark.parametrize("text", ["a: b: c", "{", "\t- x", "a: 'b", "a: !!int x", "? [x]\n: y", "\x01"])
def test_malformed_text_is_our_error(text):
    with pytest.raises(yamlio.YAMLError, match=r"^yaml: "):
        yamlio.load(text)


def test_bad_utf8_is_our_error():
    with pytest.raises(yamlio.YAMLError):
        yamlio.load(b"a: \xff\xfe\xfa")


def test_python_tags_build_nothing():
    assert yamlio.load("!!python/object/apply:os.system [x]") == ["x"]


def test_dump_looks_like_kubectl():
    value = {
        "kind": "ConfigMap",
        "apiVersion": "v1",
        "data": {"b": "yes", "a": "1", "c": "x: y", "d": "two\nlines\n", "e": "", "f": "12:30", "g": "plain text"},
        "list": [{"name": "x", "count": 1.0}, {"name": "y"}],
        "empty": [],
        "none": None,
        "flag": True,
        "long": "word " * 60,
    }
    assert yamlio.dump(value) == (
        "apiVersion: v1\n"
        "data:\n"
        '  a: "1"\n'
        '  b: "yes"\n'
        "  c: 'x: y'\n"
        "  d: |\n"
        "    two\n"
        "    lines\n"
        '  e: ""\n'
        '  f: "12:30"\n'
        "  g: plain text\n"
        "empty: []\n"
        "flag: true\n"
        "kind: ConfigMap\n"
        "list:\n"
        "- count: 1\n"
        "  name: x\n"
        '- name: "y"\n'
        f"long: '{'word ' * 60}'\n"
        "none: null\n"
    )


def test_dump_quotes_what_other_readers_take_for_a_date():
    assert yamlio.dump({"at": "2026-01-02T03:04:05Z", "not": "2026-01"}) == 'at: "2026-01-02T03:04:05Z"\nnot: 2026-01\n'


def test_dump_writes_shared_objects_in_full():
    shared = {"a": [1]}
    assert yamlio.dump({"x": shared, "y": shared}) == 'x:\n  a:\n  - 1\n"y":\n  a:\n  - 1\n'


def test_dump_all_separates_documents():
    assert yamlio.dump_all([{"a": 1}, "x"]) == "a: 1\n---\nx\n"
    assert yamlio.load_all(yamlio.dump_all([{"a": 1}, None, [True]])) == [{"a": 1}, None, [True]]


def test_deep_nesting_behind_an_alias_is_an_error():
    with pytest.raises(yamlio.YAMLError, match="max depth"):
        yamlio.load("a: &a " + "[" * 990 + "]" * 990 + "\nb: *a\n")
