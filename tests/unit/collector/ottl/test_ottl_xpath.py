"""XPath as the Collector evaluates it: several roots, prefixes as written, no entities."""

import pytest

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.xml import get_xml, remove_xml
from sextant._systems.collector.ottl.functions.xpath import compile_path

DOCUMENT = "<s:a xmlns='u' s:k='v'>t<b>1</b>u<![CDATA[<]]><or>\x01</or><!--c--d--></s:a><b>2</b>"


@pytest.mark.parametrize(
    ("path", "found"),
    [
        ("/b", "<b>2</b>"),
        ("//b/text()", "12"),
        ("/s:a/text()", "tu<"),
        ("//text()", "t1u<\x012"),
        ("//@s:k | //comment()", "v<!--c--d-->"),
        ("//*[name() = 's:a']/or/text()", "\x01"),
        ("//*[or and /b]/b", "<b>1</b>"),
        ("//b[. * 2 = 4 or . = '/']", "<b>2</b>"),
        ("//b[ends-with(., '1')]/following-sibling::or/text()", "\x01"),
        ("/b/../b", "<b>2</b>"),
    ],
)
def test_selection(path, found):
    assert get_xml(DOCUMENT, path) == found


def test_the_document_is_no_element():
    assert remove_xml("<a/><b/>", "//*") == ""
    assert get_xml("<a/>", "//*") == get_xml("<a/>", "/") == "<a></a>"
    for path in ("//b/ancestor::*", "//*[not(parent::*)]", "/descendant-or-self::*[1]"):
        assert get_xml("<a><b/></a>", path) == "<a><b></b></a>"
    assert get_xml("<a><b/></a>", "//*[count(ancestor :: *) = 1] | /self::*") == "<b></b>"


@pytest.mark.parametrize("path", ["", "//b[", "//b[document('x')]", "count(", "(" * 40 + "a" + ")" * 40, "a\x00"])
def test_invalid_paths_are_refused_when_compiled(path):
    with pytest.raises(EvalError, match="invalid xpath"):
        compile_path(path)


def test_entities_are_never_loaded(tmp_path):
    (tmp_path / "entity").write_text("text")
    for doctype in (f'[<!ENTITY e SYSTEM "file://{tmp_path}/entity">]', f'SYSTEM "file://{tmp_path}/entity"'):
        with pytest.raises(EvalError, match="XML syntax error"):
            get_xml(f"<!DOCTYPE a {doctype}><a>&e;</a>", "/a")
