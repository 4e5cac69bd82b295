"""Seeded times and every two-byte character, read by Go's ``time`` and ``x/text`` and by Sextant."""

import json
import random
import subprocess

import pytest

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.gotime import go_layout
from sextant._systems.collector.ottl.functions.zones import zone_named
from sextant._systems.collector.pdata.charsets import charset_named
from tests.support.go_programs import built

MODULE = "module peer\n\ngo 1.23\n\nrequire golang.org/x/text v0.23.0\n"
PROGRAM = """
package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/text/encoding/ianaindex"
)

func answer(question []string) string {
	if question[0] == "decode" {
		charset, _ := ianaindex.IANA.Encoding(question[1])
		data, _ := hex.DecodeString(question[2])
		text, _ := charset.NewDecoder().Bytes(data)
		return string(text)
	}
	zone, _ := time.LoadLocation(question[3])
	if question[0] == "format" {
		nanoseconds, _ := strconv.ParseInt(question[2], 10, 64)
		return time.Unix(0, nanoseconds).In(zone).Format(question[1])
	}
	parsed, err := time.ParseInLocation(question[1], question[2], zone)
	if err != nil {
		return "error"
	}
	return fmt.Sprint(parsed.Unix(), parsed.Nanosecond())
}

func main() {
	var questions [][]string
	json.NewDecoder(os.Stdin).Decode(&questions)
	var answers []string
	for _, question := range questions {
		answers = append(answers, answer(question))
	}
	json.NewEncoder(os.Stdout).Encode(answers)
}
"""
PARTS = [
    ["2006", "06", "_2006"],
    ["01", "1", "Jan", "January"],
    ["02", "2", "_2", "002", "__2"],
    ["Mon", "Monday", "002"],
    ["15", "03", "3", "3PM", "03 pm"],
    ["04", "4"],
    ["05", "5", "05.000", "05,999999", "05.999999999", "05.0"],
    ["MST", "Z07:00", "-0700", "Z07", "-07:00:00", "Z070000", "-0700 MST"],
]
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Sydney", "America/Sao_Paulo"]
CLOCK_CHANGES = [1774746000, 1792890000, 1772953200, 1793512800]


@pytest.fixture(scope="module")
def ask(tmp_path_factory):
    program = built(MODULE, PROGRAM, tmp_path_factory.mktemp("go"))
    return lambda questions: json.loads(subprocess.check_output([program], input=json.dumps(questions).encode()))


def random_layout(rng):
    parts = [rng.choice(forms) for forms in PARTS if rng.random() < 0.9]
    return "".join(part + rng.choice(["-", " ", ":", ".", "/", "T", "", "  ", ", "]) for part in parts)[:-1]


def damaged(rng, text):
    position = rng.randrange(len(text) + 1)
    return (
        text[:position] + rng.choice(["", "", " ", "0", "9", ".5", "Z", "a", "T"]) + text[position + rng.randrange(2) :]
    )


def ours(layout, text, zone):
    try:
        seconds, nanoseconds = divmod(go_layout(layout).parse(text, zone_named(zone)).nanoseconds, 10**9)
    except EvalError:
        return "error"
    return f"{seconds} {nanoseconds}"


@pytest.mark.long
def test_times_are_parsed_as_in_go(ask):
    rng = random.Random(1)
    instants = [rng.choice(CLOCK_CHANGES) + rng.randrange(-30_000, 30_000) for _ in range(10_000)]
    instants += [rng.randrange(2**31) for _ in range(10_000)]
    layouts = [random_layout(rng) for _ in range(400)]
    written = [
        ["format", layouts[index // 50], str(seconds * 10**9 + rng.choice([0, 120, 10**8])), rng.choice(ZONES)]
        for index, seconds in enumerate(instants)
    ]
    questions = [
        ["parse", question[1], damaged(rng, text) if rng.random() < 0.4 else text, rng.choice([question[3], *ZONES])]
        for question, text in zip(written, ask(written), strict=True)
    ]
    answers = ask(questions)
    assert 0.1 < answers.count("error") / len(answers) < 0.6
    pairs = zip(questions, answers, strict=True)
    assert [(question, answer) for question, answer in pairs if ours(*question[1:]) != answer] == []


@pytest.mark.parametrize(
    ("name", "allowed"),
    [("shift_jis", 0), ("euc-jp", 0), ("euc-kr", 0), ("gbk", 0), ("big5", 191), ("IBM1047", 0), ("windows-874", 0)],
)
@pytest.mark.long
def test_characters_are_decoded_as_in_go(ask, name, allowed):
    """Python's Big5 tables lack some of Hong Kong's additions."""
    sequences = [bytes([first, second]) for first in range(0x80, 256) for second in range(0x20, 256)]
    answers = ask([["decode", name, data.hex()] for data in sequences])
    decode = charset_named(name).decode
    pairs = zip(sequences, answers, strict=True)
    different = [data.hex() for data, text in pairs if "\ufffd" not in text and decode(data) != text]
    assert len(different) <= allowed, different
