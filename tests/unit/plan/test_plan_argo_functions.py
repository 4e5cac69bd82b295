"""Sprig's functions in the templates of an ApplicationSet. Helm, which has them too, confirms the expected values."""

import json
import subprocess

import pytest

from sextant._tools.plan.gitops.argo.templates import Templates
from sextant._tools.plan.tools import UnavailableError
from tests.support.gitops_sources import write_tree
from tests.support.peers import needs_peer

RESULTS = {
    'regexReplaceAll "-conf$" "db-conf" ""': "db",
    'regexReplaceAll "a(x*)b" "-ab-axxb-" "${1}W$1W"': "-W-xxW-",
    'mustRegexReplaceAll "(?P<n>[[:digit:]]+)|x*" "a12b" "<$n$$>"': "<$>a<12$>b<$>",
    'regexReplaceAllLiteral "a(x*)b" "-axb-" "${1}"': "-${1}-",
    'list (regexMatch "b$" "ab") (regexMatch "b$" "ab\\n")': "[true false]",
    'list (regexFind "[0-9]+" "a12b3") (regexFind "x" "a")': "[12 ]",
    'list (regexFindAll "[0-9]" "123" 2) (regexFindAll "[0-9]" "123" -1)': "[[1 2] [1 2 3]]",
    'list (regexSplit "-+" "-a--b-" -1) (regexSplit "-" "a-b-c" 2) (regexSplit "-" "a" 0)': "[[ a b ] [a b-c] []]",
    'regexQuoteMeta "a.b-c [d]"': r"a\.b-c \[d\]",
    'list (split "/" "a/b")._1 (index (split "/" "a") "_1") (splitn "/" 2 "a/b/c")._1': "[b  b/c]",
    'list (substr 1 3 "abcd") (substr -1 2 "abcd") (substr 2 9 "abcd") (substr 1 -1 "abcd")': "[bc ab cd bcd]",
    'title "my-app_x 2b oK"': "My-App_x 2b OK",
    'list (kebabcase "myApp_name") (snakecase "My-Big app")': "[my-app-name my_big_app]",
    'cat (nospace " a\\tb ") nil (repeat 2 "c") 1': "ab cc 1",
    'sha1sum "a" | trunc 8': "86f7e437",
    'list (ext "a.b/c") (ext "a/.env") (clean "//a/../b/") (clean "") (isAbs "/a")': "[ .env /b . true]",
    'list (osBase "a/b") (osDir "a/b") (dir "//a/b")': "[b a /a]",
    "list (append (list 1) 2) (prepend (list 1) 2) (concat (list 1) (list 2 3))": "[[1 2] [2 1] [1 2 3]]",
    "list (rest (list 1 2)) (initial (list 1 2)) (mustReverse (tuple 1 2)) (slice (list 1 2) 1)": "[[2] [1] [2 1] [2]]",
    'list "b" "" "a" "b" "c" | compact | uniq': "[b a c]",
    'without (list "a" "b") "a"': "[b]",
    "list (sortAlpha (list 9 10 nil)) (toStrings (list 1 nil))": "[[10 9] [1]]",
    'keys (dict "b" 1 "a" 2) | sortAlpha': "[a b]",
    'list (pick (dict "a" 1 "b" 2) "a" "c") (omit (dict "a" 1 "b" 2) "a")': "[map[a:1] map[b:2]]",
    'pluck "a" (dict "a" 1) (dict) (dict "a" 2)': "[1 2]",
    'list (all 1 "") (any 0 "a")': "[false true]",
    'list (kindIs "map" (dict)) (kindIs "string" 1) (kindIs "slice" (list)) (kindIs "invalid" nil)': (
        "[true false true true]"
    ),
    'list (add 1 "2" 3.9) (add1 1) (sub 1 3) (mul 2 3) (max 1 2) (min 1 2) (int "-4") (atoi "007")': (
        "[6 2 -2 6 2 1 -4 7]"
    ),
    'list (toRawJson (dict "b" "<" "a" 1)) (mustToJson "<")': '[{"a":1,"b":"<"} "\\u003c"]',
}


def expand(pipeline):
    return Templates(is_go=True).expand(f"{{{{ {pipeline} }}}}", {})


@pytest.mark.parametrize(("pipeline", "expected"), RESULTS.items())
def test_a_function_has_sprigs_result(pipeline, expected):
    assert expand(pipeline) == expected


@needs_peer("helm")
def test_helm_has_the_same_results(tmp_path):
    results = ", ".join(f"{{{{ {pipeline} | toString | toJson }}}}" for pipeline in RESULTS)
    chart = {"Chart.yaml": {"apiVersion": "v2", "name": "a", "version": "1.0.0"}, "templates/a.yaml": f"a: [{results}]"}
    output = subprocess.check_output(["helm", "template", write_tree(tmp_path, chart)], text=True)
    assert json.loads(output.partition("\na: ")[2]) == list(RESULTS.values())


@pytest.mark.parametrize(
    "pipeline",
    [
        'regexFind "a(?=b)" "ab"',
        'regexReplaceAll "a" .absent ""',
        'regexReplaceAll "" (repeat 9000 "a") (repeat 9000 "b")',
        'regexSplit "x*" "ab" -1',
        'repeat 9999999999 "a"',
        'repeat -1 "a"',
        'substr 3 2 "abcd"',
        'substr 0 1 "é"',
        'kebabcase "HTTP2xx"',
        'slice "abc" 1',
        'rest "abc"',
        'pick (list "a") "a"',
        "uniq (list 1 1.0)",
        'kindIs "float64" 1',
        'int "010"',
        "mul 9999999999 9999999999",
        'set (dict) "a" 1',
    ],
)
def test_what_fails_or_may_differ_in_go_is_not_evaluated(pipeline):
    with pytest.raises(UnavailableError):
        expand(pipeline)
