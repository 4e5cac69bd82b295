"""Quantities."""

import pytest

from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError


@pytest.mark.parametrize(
    ("text", "canonical"),
    [
        ("0", "0"),
        ("1000m", "1"),
        ("0.5", "500m"),
        ("1.5", "1500m"),
        (".5", "500m"),
        ("5.", "5"),
        ("1000", "1k"),
        ("1001", "1001"),
        ("1e3", "1e3"),
        ("1E3", "1e3"),
        ("12e6", "12e6"),
        ("1E", "1E"),
        ("1024Ki", "1Mi"),
        ("1.5Gi", "1536Mi"),
        ("512", "512"),
        ("0.5Ki", "512"),
        ("1023", "1023"),
        ("100n", "100n"),
        ("0.1n", "1n"),
        ("-0.1n", "-1n"),
        ("-1.5Gi", "-1536Mi"),
        ("+1", "1"),
        ("1.0001Ki", "1024102400u"),
        ("9223372036854775808", "9223372036854775807"),
        ("1e400", "9223372036854775807"),
        (1, "1"),
        (0.25, "250m"),
        (2000000, "2M"),
    ],
)
def test_quantities_become_canonical(text, canonical):
    assert str(Quantity.parse(text)) == canonical


@pytest.mark.parametrize(
    "text", ["", "x", "1x", "1.2.3", "1 Gi", "--1", "1e", "Ki", ".", "1KI", None, True, [], "1" * 200]
)
def test_what_is_no_quantity_is_refused(text):
    with pytest.raises(QuantityError):
        Quantity.parse(text)


def test_texts_of_refusals_are_upstreams():
    with pytest.raises(QuantityError, match=r"quantities must match the regular expression '\^"):
        Quantity.parse("1 Gi")
    with pytest.raises(QuantityError, match="unable to parse quantity's suffix"):
        Quantity.parse("1KM")


def test_values_are_rounded_up():
    assert Quantity.parse("1500m").value() == 2
    assert Quantity.parse("-1500m").value() == -2
    assert Quantity.parse("1.0001").milli_value() == 1001
    assert Quantity.parse("1Gi").value() == 1 << 30


def test_arithmetic_keeps_the_format_of_the_left_side():
    assert str(Quantity.parse("1Gi") + Quantity.parse("512Mi")) == "1536Mi"
    assert str(Quantity.parse("0") + Quantity.parse("1Gi")) == "1Gi"
    assert str(Quantity.parse("1") - Quantity.parse("250m")) == "750m"
    assert str(Quantity.parse("250m") * 4) == "1"
    assert Quantity.parse("1Gi") == Quantity.parse("1073741824")
    assert Quantity.parse("1Gi") > Quantity.parse("1G")
    assert Quantity.parse("0").is_zero
    assert max(Quantity.parse("1"), Quantity.of_milli(1001)) == Quantity.of_milli(1001)
    assert len({Quantity.parse("1"), Quantity.parse("1000m")}) == 1
