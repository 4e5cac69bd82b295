"""Matchers of strings, metadata and connections."""

from collections.abc import Sequence
from typing import TypedDict

from sextant.mesh.generate.schema.core import Extension


class RegexMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.RegexMatcher"""

    regex: str


class StringMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.StringMatcher"""

    exact: str
    prefix: str
    suffix: str
    safe_regex: RegexMatcher
    ignore_case: bool


class PathMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.PathMatcher"""

    path: StringMatcher


class PathSegment(TypedDict, total=False):
    """envoy.type.matcher.v3.MetadataMatcher.PathSegment"""

    key: str


class ListMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.ListMatcher"""

    one_of: "ValueMatcher"


class OrMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.OrMatcher"""

    value_matchers: "Sequence[ValueMatcher]"


class ValueMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.ValueMatcher"""

    string_match: StringMatcher
    list_match: ListMatcher
    or_match: OrMatcher


class MetadataMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.MetadataMatcher"""

    filter: str
    path: Sequence[PathSegment]
    value: ValueMatcher
    invert: bool


class RegexMatchAndSubstitute(TypedDict, total=False):
    """envoy.type.matcher.v3.RegexMatchAndSubstitute"""

    pattern: RegexMatcher
    substitution: str


class ListStringMatcher(TypedDict, total=False):
    """envoy.type.matcher.v3.ListStringMatcher"""

    patterns: Sequence[StringMatcher]


class SinglePredicate(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher.MatcherList.Predicate.SinglePredicate"""

    input: Extension
    custom_match: Extension


class Predicate(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher.MatcherList.Predicate"""

    single_predicate: SinglePredicate


class OnMatch(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher.OnMatch"""

    action: Extension


class FieldMatcher(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher.MatcherList.FieldMatcher"""

    predicate: Predicate
    on_match: OnMatch


class MatcherList(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher.MatcherList"""

    matchers: Sequence[FieldMatcher]


class Matcher(TypedDict, total=False):
    """xds.type.matcher.v3.Matcher"""

    matcher_list: MatcherList
