"""Fuzzy matching of search terms, scored as in Prometheus: at most 1, or None for no match."""

from itertools import groupby, takewhile


def subsequence(term: str, text: str, threshold: float) -> float | None:
    """Score ``term`` as a subsequence of ``text``. Return None if it is none, or scores below ``threshold``.

    A prefix scores 1. Otherwise, long runs of matching characters raise the score, and gaps lower it.
    """
    if text.startswith(term):
        return 1.0
    best, start = 0.0, 0
    while places := _places(term, text, start):
        runs = groupby(place - index for index, place in enumerate(places))
        skipped, trailing = places[-1] + 1 - len(term), len(text) - 1 - places[-1]
        best = max(best, sum(len(list(run)) ** 2 for _, run in runs) - (skipped + trailing / 2) / len(text))
        start = places[0] + 1
    score = best / len(term) ** 2 * 0.999
    return score if score > 0 and score >= threshold else None


def _places(term: str, text: str, start: int) -> list[int]:
    places = []
    for character in term:
        start = text.find(character, start) + 1
        if not start:
            return []
        places.append(start - 1)
    return places


def jaro_winkler(term: str, text: str, threshold: float) -> float | None:
    """Score how well ``term`` matches ``text`` by Jaro-Winkler similarity, or return None below ``threshold``.

    A substring always matches, and is scored by its position instead. If ``threshold`` is 0, only substrings match.
    """
    if (place := text.find(term)) >= 0:
        return 1 - 0.9 * place / max(len(text) - len(term), 1)
    if not threshold:
        return None
    similarity = _jaro(*sorted((term, text), key=len))
    prefix = sum(takewhile(bool, map(str.__eq__, term[:4], text, strict=False)))
    score = similarity + prefix * 0.1 * (1 - similarity)
    return score if score >= threshold else None


def _jaro(short: str, long: str) -> float:
    reach = max(len(long) // 2 - 1, 0)
    matched: dict[int, str] = {}
    for index, character in enumerate(short):
        for place in range(max(index - reach, 0), min(index + reach + 1, len(long))):
            if long[place] == character and place not in matched:
                matched[place] = character
                break
    count = len(matched)
    swapped = sum(long[place] != one for place, one in zip(sorted(matched), matched.values(), strict=True))
    return (count / len(short) + count / len(long) + (count - swapped / 2) / count) / 3 if count else 0.0
